package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Slot returns a job's hash slot. It hashes the tenant and the id's tag, which is the
// text in the first {…} if that is not empty, and otherwise the whole id.
func Slot(tenant, jobID string) uint16 { return keys.Slot(tenant, jobID) }

// IdentityOf returns e's identity.
func IdentityOf(e *storagev1.Execution) Identity { return keys.IdentityOf(e) }

// ErrExecutionID is wrapped by errors for a malformed execution id.
var ErrExecutionID = keys.ErrExecutionID

// ExecutionID returns e's id.
func ExecutionID(e *storagev1.Execution) string { return keys.ExecutionID(e) }

// ParseExecutionID is String's inverse: it accepts nothing that String does not make.
func ParseExecutionID(s string) (Identity, error) { return keys.ParseExecutionID(s) }

// AuditKey returns the key of an audit record. Newer records have lower keys.
func AuditKey(rec *storagev1.AuditRecord) []byte { return keys.Audit(rec) }

// AuditKeysBefore returns the key at which the audit records with a time before ms start.
// Records from ms onwards have lower keys.
func AuditKeysBefore(ms int64) []byte { return keys.AuditBefore(ms) }

// IsAuditKey reports whether key has the form of an audit record's key.
func IsAuditKey(key []byte) bool { return keys.IsAudit(key) }

// FirstJob is the cursor of the first job.
func FirstJob() []byte { return keys.FirstJob() }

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
// which sort by due time: the nominal time plus the jitter. Below level 5 they sort by nominal time.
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

// ErrKey is wrapped by errors for a malformed row key.
var ErrKey = keys.ErrKey
