package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// JobRef names a job.
type JobRef = keys.JobRef

// Slots is the number of hash slots. It never changes; slots move between shards.
const Slots = keys.Slots

// Slot returns a job's hash slot. It hashes the tenant and the id's tag, which is the
// text in the first {…} if that is not empty, and otherwise the whole id.
func Slot(tenant, jobID string) uint16 { return keys.Slot(tenant, jobID) }

// Identity uniquely identifies an execution. Its string form is the execution id.
type Identity = keys.Identity

// IdentityOf returns e's identity.
func IdentityOf(e *storagev1.Execution) Identity { return keys.IdentityOf(e) }

// ErrExecutionID is wrapped by errors for a malformed execution id.
var ErrExecutionID = keys.ErrExecutionID

// ExecutionID returns e's id.
func ExecutionID(e *storagev1.Execution) string { return keys.ExecutionID(e) }

// ParseExecutionID is String's inverse: it accepts nothing that String does not make.
func ParseExecutionID(s string) (Identity, error) { return keys.ParseExecutionID(s) }

// AuditKey returns the key of an audit record. The time and the id are inverted, so that
// a scan finds the newest record first.
func AuditKey(rec *storagev1.AuditRecord) []byte { return keys.Audit(rec) }

// AuditKeysBefore returns the key at which the audit records with a time before ms start.
// Records from ms onwards have lower keys.
func AuditKeysBefore(ms int64) []byte { return keys.AuditBefore(ms) }

// IsAuditKey reports whether key has the form of an audit record's key.
func IsAuditKey(key []byte) bool { return keys.IsAudit(key) }

// FirstJob is the cursor of the first job.
func FirstJob() []byte { return keys.FirstJob() }

// A row's first byte is its kind. docs/internals/architecture.md describes the key and
// value of each kind.
const (
	KindMeta        = keys.KindMeta
	KindJob         = keys.KindJob
	KindBlob        = keys.KindBlob
	KindTimer       = keys.KindTimer
	KindReady       = keys.KindReady
	KindLeased      = keys.KindLeased
	KindHeld        = keys.KindHeld
	KindRetrying    = keys.KindRetrying
	KindDead        = keys.KindDead
	KindEnded       = keys.KindEnded
	KindStop        = keys.KindStop
	KindIdempotency = keys.KindIdempotency
	KindEvent       = keys.KindEvent
	KindExpiry      = keys.KindExpiry
	KindSettings    = keys.KindSettings
	KindTask        = keys.KindTask
	KindParked      = keys.KindParked
	KindPermit      = keys.KindPermit
	KindAudit       = keys.KindAudit
	KindMonitor     = keys.KindMonitor
	// These kinds belong to package node/replica, for its log, HardState, ConfState,
	// applied index and truncated state.
	KindLog       = keys.KindLog
	KindHardState = keys.KindHardState
	KindConfState = keys.KindConfState
	KindApplied   = keys.KindApplied
	KindTruncated = keys.KindTruncated
)

// MetaKey returns the key of the shard's meta row.
func MetaKey() []byte { return keys.Meta() }

// JobKey returns the key of a job's row.
func JobKey(tenant, jobID string) []byte { return keys.Job(tenant, jobID) }

// StopKey returns the key of a job's stop marker.
func StopKey(tenant, jobID string) []byte { return keys.Stop(tenant, jobID) }

// BlobKey returns the key of the payload of a job's version.
func BlobKey(tenant, jobID string, incarnation, version uint64) []byte {
	return keys.Blob(tenant, jobID, incarnation, version)
}

// ReadyKey returns the key of e's row while it is ready.
func ReadyKey(e *storagev1.Execution) []byte { return keys.Ready(e) }

// ReadyQueuePrefix starts the keys of all ready executions of a queue.
func ReadyQueuePrefix(queue string) []byte { return keys.ReadyQueuePrefix(queue) }

// ReadyPriorityPrefix starts the keys of a queue's ready executions of one priority.
func ReadyPriorityPrefix(queue string, priority uint32) []byte {
	return keys.ReadyPriorityPrefix(queue, priority)
}

// ReadyStreamPrefix starts the keys of one stream: a queue's ready executions of one priority, tenant and fairness key,
// which sort by nominal time.
func ReadyStreamPrefix(queue string, priority uint32, tenant, fairness string) []byte {
	return keys.ReadyStreamPrefix(queue, priority, tenant, fairness)
}

// PrefixEnd returns the first key after all keys that start with prefix, or nil if
// there is none.
func PrefixEnd(prefix []byte) []byte { return keys.PrefixEnd(prefix) }

// LeasedKey returns the key of the execution leased with a fencing number.
func LeasedKey(fencing uint64) []byte { return keys.Leased(fencing) }

// EventKey is the event record at offset.
func EventKey(offset uint64) []byte { return keys.Event(offset) }

// ParkedKey returns the key of the row that marks a recurring job as parked.
func ParkedKey(tenant, jobID string) []byte { return keys.Parked(tenant, jobID) }

// QueueKey returns the key of a queue's settings.
func QueueKey(name string) []byte { return keys.Queue(name) }

// TenantKey returns the key of a tenant's settings.
func TenantKey(name string) []byte { return keys.Tenant(name) }

// PauseRuleKey returns the key of a pause rule.
func PauseRuleKey(id string) []byte { return keys.PauseRule(id) }

// PermitKey returns the key of a shard's share of a queue's or tenant's limits.
func PermitKey(of storagev1.LimitOf, name string) []byte { return keys.Permits(of, name) }

// GrantsKey returns the key of the grants of a queue's or tenant's limits, in the
// shard that coordinates them.
func GrantsKey(of storagev1.LimitOf, name string) []byte { return keys.Grants(of, name) }

// UsageKey returns the key of a metered tenant's usage.
func UsageKey(tenant string) []byte { return keys.Usage(tenant) }

// TaskKey is a bulk operation's row.
func TaskKey(id string) []byte { return keys.Task(id) }

// CorruptRow is the panic value for a row that cannot be decoded. The shard's data can
// no longer be trusted.
type CorruptRow = keys.CorruptRow

// ErrKey is wrapped by errors for a malformed row key.
var ErrKey = keys.ErrKey

// TimerKind says what a timer does. At one instant lower kinds fire first.
type TimerKind = keys.TimerKind

const (
	// TimerLeaseEnd checks the leases of one entry for expiry and attempt timeouts:
	// ref = first fencing number, value = last.
	TimerLeaseEnd = keys.TimerLeaseEnd
	// TimerRetry makes a retrying execution ready: ref = identity, value = the execution.
	TimerRetry = keys.TimerRetry
	// TimerStartDeadline expires an execution that has not started: ref = identity, value = its ready key.
	TimerStartDeadline = keys.TimerStartDeadline
	// TimerOneShot fires a one-shot: ref = tenant and job, value = its execution.
	TimerOneShot = keys.TimerOneShot
	// TimerRecurring fires a recurring job: ref = tenant and job, value = its queue.
	TimerRecurring = keys.TimerRecurring
	// TimerExpand asks for a cron job's next instants: ref = tenant and job, no value.
	TimerExpand = keys.TimerExpand
	// TimerPauseEnd ends a pause of a queue, a tenant or a rule: ref = which of them, and its name; no value.
	TimerPauseEnd = keys.TimerPauseEnd
	// TimerResume resumes a paused job: ref = tenant and job, no value.
	TimerResume = keys.TimerResume
)
