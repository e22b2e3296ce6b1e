// Package keys is the layout of a shard's keys, which is a stored format. It builds and parses keys and execution ids. It has no state.
//
// The package is not stable: any release may change it.
package keys

import (
	"encoding/binary"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A row's first byte is its kind. docs/internals/architecture.md describes the key and
// value of each kind.
const (
	KindMeta        = 'm'
	KindJob         = 'j'
	KindBlob        = 'b'
	KindTimer       = 't'
	KindReady       = 'r'
	KindLeased      = 'l'
	KindHeld        = 'h'
	KindRetrying    = 'a'
	KindDead        = 'd'
	KindEnded       = 'x'
	KindStop        = 'k'
	KindIdempotency = 'q'
	KindEvent       = 'e'
	KindExpiry      = 'g'
	KindSettings    = 's'
	KindTask        = 'w'
	KindParked      = 'p'
	KindPermit      = 'n'
	KindAudit       = 'u'
	KindMonitor     = 'o'
	KindPhase       = 'c'
	KindAttemptLog  = 'i'
	KindSequence    = 'f'
	KindRun         = 'v'
	KindStep        = 'y'
	// KindExtended is the last free byte below StateEnd, so all later kinds of rows are its subkinds.
	KindExtended = 'z'

	// These kinds belong to package node/replica, for its log, HardState, ConfState,
	// applied index and truncated state.
	KindLog       = 'L'
	KindHardState = 'A'
	KindConfState = 'C'
	KindApplied   = 'P'
	KindTruncated = 'T'
)

// In place of an execution's kind, in the keys of ended rows.
const (
	CharSchedule = 's'
	CharTrigger  = 't'
	CharBackfill = 'b'
	CharStep     = 'w'
	CharRange    = 'v'
	CharLate     = 'z'
)

// Methods of idempotency records.
const (
	MethodUpdate  = 'u'
	MethodDelete  = 'd'
	MethodTrigger = 't'
	MethodPut     = 'p'
	MethodRequeue = 'r'
	MethodPurge   = 'x'
	// Level 2.
	MethodKeyedCreate = 'k'
	MethodRetryNow    = 'n'
	// MethodKeyHolder is not a request's record; see jobs.UniqueKeys.
	MethodKeyHolder = 'h'
	// Level 3. The receipt of a deleted job whose id was reused.
	MethodCreate = 'c'
	// Level 4. The fairness key of a create that was redirected to a tagged id.
	MethodRedirect = 'f'
	// Level 4. Not a request's record, but a dead letter that a task has yet to requeue; see deadletters.Queue.StepRequeue.
	MethodPostponed = 'o'
)

// Subkinds of KindExtended: the index of recurring jobs, journals, and the figures per task.
const (
	ExtendedRecurring = 'r'
	ExtendedJournal   = 'j'
	ExtendedFigures   = 'f'
)

// Subkinds of permit rows.
const (
	PermitOwn    = 'o'
	PermitGrants = 'g'
	PermitBucket = 'k'
	PermitUsage  = 'u'
)

// Subkinds of expiry rows, by what they remove.
const (
	ExpireJob     = 'j'
	ExpireOneShot = 'o'
	ExpireRecord  = 'q'
	ExpireDead    = 'd'
	ExpireTask    = 'w'
	ExpireBlob    = 'b'
	ExpireBucket  = 'n'
	ExpireAudit   = 'u'
	ExpireLog     = 'i'
	ExpireRun     = 'v'
	// ExpireJournal refers to a JournalRef.
	ExpireJournal = 'z'
)

// AppendName appends a name and its terminator.
func AppendName(b []byte, name string) []byte { return append(append(b, name...), 0) }

// AppendTime writes ms so that earlier instants sort first, those before 1970 too.
func AppendTime(b []byte, ms int64) []byte { return binary.BigEndian.AppendUint64(b, uint64(ms)^1<<63) }

// AppendIdentity appends id, with char in the position of its kind.
func AppendIdentity(b []byte, id *Identity, char byte) []byte {
	b = AppendName(AppendName(b, id.Tenant), id.JobID)
	b = append(binary.BigEndian.AppendUint64(b, id.Incarnation), char)
	return AppendName(AppendTime(b, id.NominalMS), id.Discriminator)
}

// Meta returns the key of the shard's meta row.
func Meta() []byte { return []byte{KindMeta} }

// Job returns the key of a job's row.
func Job(tenant, jobID string) []byte { return OfJob(KindJob, tenant, jobID) }

// Phase returns the key of the phase row of the job whose key is jobKey.
func Phase(phaseMS int64, jobKey []byte) []byte {
	return append(AppendTime(append(make([]byte, 0, 8+len(jobKey)), KindPhase), phaseMS), jobKey[1:]...)
}

// Stop returns the key of a job's stop marker.
func Stop(tenant, jobID string) []byte { return OfJob(KindStop, tenant, jobID) }

// OfJob returns the key, or the key prefix, of a job's rows of a kind.
func OfJob(kind byte, tenant, jobID string) []byte {
	b := make([]byte, 0, 1+len(tenant)+1+len(jobID)+1)
	return AppendName(AppendName(append(b, kind), tenant), jobID)
}

// TenantPrefix starts all rows of kind that begin with a tenant: terminated, so that `test` does not match `test-1`.
func TenantPrefix(kind byte, tenant string) []byte {
	return AppendName(append(make([]byte, 0, 2+len(tenant)), kind), tenant)
}

// Blob returns the key of the payload of a job's version.
func Blob(tenant, jobID string, incarnation, version uint64) []byte {
	return binary.BigEndian.AppendUint64(BlobPrefix(tenant, jobID, incarnation), version)
}

func BlobPrefix(tenant, jobID string, incarnation uint64) []byte {
	b := make([]byte, 0, 1+len(tenant)+1+len(jobID)+1+16)
	b = AppendName(AppendName(append(b, KindBlob), tenant), jobID)
	return binary.BigEndian.AppendUint64(b, incarnation)
}

// Stream names the ready executions of one queue, priority and fairness key of a tenant.
type Stream struct {
	Queue       string
	Priority    uint32
	FairnessKey string
}

// StreamOf returns the stream of the executions with a template, which may be nil.
func StreamOf(t *storagev1.Template) Stream {
	return Stream{t.GetQueue(), t.GetPriority(), t.GetFairnessKey()}
}

// Ready returns the key of e's row while it is ready.
func Ready(e *storagev1.Execution) []byte {
	id, offsetMS := IdentityOf(e), int64(0)
	if e.ReadyKeyHasOffset {
		offsetMS = e.OffsetMs
	}
	return ReadyIn(StreamOf(e.Template), &id, offsetMS)
}

// FitsReadyKey reports whether a ready key can hold a jitter offset. Every offset that a schedule can have does, except 0.
func FitsReadyKey(offsetMS int64) bool { return offsetMS > 0 && offsetMS <= bound.DayMS }

// ReadyIn returns the ready key of an execution that is due offsetMS after its nominal time. The due time follows the stream's prefix.
// An offset that is not 0 is also appended, so that the key still holds the nominal time. Keys below bound.DueOrderLevel have none.
func ReadyIn(s Stream, id *Identity, offsetMS int64) []byte {
	n := 1 + len(s.Queue) + 2 + len(id.Tenant) + 1 + len(s.FairnessKey) + 1 + 8 + len(id.JobID) + 1 + 9 + len(id.Discriminator) + 1 + 4
	b := appendReadyStream(make([]byte, 0, n), s.Queue, s.Priority, id.Tenant, s.FairnessKey)
	b = AppendName(AppendTime(b, id.NominalMS+offsetMS), id.JobID)
	b = append(binary.BigEndian.AppendUint64(b, id.Incarnation), KindChar(id.Kind))
	b = AppendName(b, id.Discriminator)
	if offsetMS != 0 {
		b = binary.BigEndian.AppendUint32(b, uint32(offsetMS))
	}
	return slices.Clip(b)
}

func appendReadyStream(b []byte, queue string, priority uint32, tenant, fairness string) []byte {
	b = append(AppendName(append(b, KindReady), queue), byte(bound.MaxPriority-min(priority, bound.MaxPriority)))
	return AppendName(AppendName(b, tenant), fairness)
}

// ReadyQueuePrefix starts the keys of all ready executions of a queue.
func ReadyQueuePrefix(queue string) []byte {
	return AppendName(append(make([]byte, 0, 2+len(queue)), KindReady), queue)
}

// ReadyPriorityPrefix starts the keys of a queue's ready executions of one priority.
func ReadyPriorityPrefix(queue string, priority uint32) []byte {
	return append(ReadyQueuePrefix(queue), byte(bound.MaxPriority-min(priority, bound.MaxPriority)))
}

// ReadyStreamPrefix starts the keys of one stream: a queue's ready executions of one priority, tenant and
// fairness key, which sort by due time.
func ReadyStreamPrefix(queue string, priority uint32, tenant, fairness string) []byte {
	b := make([]byte, 0, 1+len(queue)+2+len(tenant)+1+len(fairness)+1)
	return appendReadyStream(b, queue, priority, tenant, fairness)
}

// PrefixEnd returns the first key after all keys that start with prefix, or nil if there is none.
func PrefixEnd(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			end := append([]byte(nil), prefix[:i+1]...)
			end[i]++
			return end
		}
	}
	return nil
}

// Leased returns the key of the execution leased with a fencing number.
func Leased(fencing uint64) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, 9), KindLeased), fencing)
}

// OfExecution returns the key of a held, retrying or dead execution, or of a step that has ended.
func OfExecution(kind byte, id *Identity) []byte {
	return AppendIdentity(append(make([]byte, 0, 1+id.size()), kind), id, KindChar(id.Kind))
}

func EndedBucket(bucket uint32) []byte {
	return binary.BigEndian.AppendUint32(append(make([]byte, 0, 5), KindEnded), bucket)
}

// Ended returns the key of a history row.
func Ended(bucket uint32, id *Identity, char byte) []byte {
	b := append(make([]byte, 0, 1+4+id.size()+8), KindEnded)
	return AppendIdentity(binary.BigEndian.AppendUint32(b, bucket), id, char)
}

// Late returns the key of a late attempt. It ends with the fencing number, so that
// an execution can have several.
func Late(bucket uint32, id *Identity, fencing uint64) []byte {
	return binary.BigEndian.AppendUint64(Ended(bucket, id, CharLate), fencing)
}

// Record returns the key of an idempotency record.
func Record(method byte, tenant, jobID, key string) []byte {
	b := make([]byte, 0, 2+len(tenant)+1+len(jobID)+1+len(key)+1)
	return AppendName(AppendName(AppendName(append(b, KindIdempotency, method), tenant), jobID), key)
}

// Event is the event record at offset.
func Event(offset uint64) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, 9), KindEvent), offset)
}

// Expiry is the housekeeping row that removes ref, a key without its kind byte, at an instant.
func Expiry(ms int64, what byte, ref []byte) []byte {
	b := make([]byte, 0, 1+8+1+len(ref))
	return append(append(AppendTime(append(b, KindExpiry), ms), what), ref...)
}

// Parked returns the key of the row that marks a recurring job as parked.
func Parked(tenant, jobID string) []byte { return OfJob(KindParked, tenant, jobID) }

// Recurring is the entry in the index of recurring jobs for the job whose key is jobKey.
func Recurring(jobKey []byte) []byte {
	return append([]byte{KindExtended, ExtendedRecurring}, jobKey[1:]...)
}

// JobOfRecurring is the inverse of Recurring.
func JobOfRecurring(entry []byte) []byte { return append([]byte{KindJob}, entry[2:]...) }

// Queue returns the key of a queue's settings.
func Queue(name string) []byte { return Settings(ScopeQueue, name) }

// Tenant returns the key of a tenant's settings.
func Tenant(name string) []byte { return Settings(ScopeTenant, name) }

// PauseRule returns the key of a pause rule.
func PauseRule(id string) []byte { return Settings(ScopeRule, id) }

func Settings(what byte, name string) []byte {
	return AppendName(append(make([]byte, 0, 3+len(name)), KindSettings, what), name)
}

// Permits returns the key of a shard's share of a queue's or tenant's limits.
func Permits(of storagev1.LimitOf, name string) []byte { return permitKeyOf(PermitOwn, of, name) }

// Grants returns the key of the grants of a queue's or tenant's limits, in the
// shard that coordinates them.
func Grants(of storagev1.LimitOf, name string) []byte { return permitKeyOf(PermitGrants, of, name) }

func permitKeyOf(what byte, of storagev1.LimitOf, name string) []byte {
	return AppendName(append(make([]byte, 0, 4+len(name)), KindPermit, what, byte(of)), name)
}

// Usage returns the key of a metered tenant's usage.
func Usage(tenant string) []byte {
	return AppendName(append(make([]byte, 0, 3+len(tenant)), KindPermit, PermitUsage), tenant)
}

// Bucket returns the key of a fairness key's token bucket.
func Bucket(k *Fairness) []byte {
	b := append(make([]byte, 0, 5+len(k.Queue)+len(k.Tenant)+len(k.Key)), KindPermit, PermitBucket)
	return AppendName(AppendName(AppendName(b, k.Queue), k.Tenant), k.Key)
}

// Task is a bulk operation's row.
func Task(id string) []byte {
	return AppendName(append(make([]byte, 0, 2+len(id)), KindTask), id)
}

func KindChar(k storagev1.ExecutionKind) byte {
	switch k {
	case storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER:
		return CharTrigger
	case storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL:
		return CharBackfill
	case storagev1.ExecutionKind_EXECUTION_KIND_STEP:
		return CharStep
	default:
		return CharSchedule
	}
}

func CharKind(c byte) (storagev1.ExecutionKind, bool) {
	switch c {
	case CharSchedule:
		return storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, true
	case CharTrigger:
		return storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER, true
	case CharBackfill:
		return storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL, true
	case CharStep:
		return storagev1.ExecutionKind_EXECUTION_KIND_STEP, true
	default:
		return storagev1.ExecutionKind_EXECUTION_KIND_UNSPECIFIED, false
	}
}

// RowsPrefix starts the keys of a job's rows of a kind. An empty jobID selects all jobs of the
// tenant, and an empty tenant all rows of the kind.
func RowsPrefix(kind byte, tenant, jobID string) []byte {
	switch {
	case tenant == "":
		return []byte{kind}
	case jobID == "":
		return TenantPrefix(kind, tenant)
	default:
		return OfJob(kind, tenant, jobID)
	}
}

// The scope of a pause, as used in the keys of settings and of pause timers.
const (
	ScopeQueue  = 'q'
	ScopeTenant = 't'
	ScopeRule   = 'p'
)

// Replicated rows have a lower-case letter as their kind. Upper-case kinds are local
// to each replica.
var (
	StateStart = []byte{'a'}
	StateEnd   = []byte{'z' + 1}
)

// IsState reports whether key is that of a replicated row.
func IsState(key []byte) bool {
	return len(key) > 0 && key[0] >= StateStart[0] && key[0] < StateEnd[0]
}

// Audit returns the key of an audit record. The time and the id are inverted, so that
// a scan finds the newest record first.
func Audit(rec *storagev1.AuditRecord) []byte {
	key := AuditBefore(rec.AtMs + 1)
	for _, b := range rec.Id {
		key = append(key, ^b)
	}
	return key
}

// AuditBefore returns the key at which the audit records with a time before ms start.
// Records from ms onwards have lower keys.
func AuditBefore(ms int64) []byte {
	return AppendTime(append(make([]byte, 0, 1+8+bound.AuditIDBytes), KindAudit), -ms)
}

// IsAudit reports whether key has the form of an audit record's key.
func IsAudit(key []byte) bool { return len(key) == 1+8+bound.AuditIDBytes && key[0] == KindAudit }

func Monitor(tenant, jobID string) []byte { return OfJob(KindMonitor, tenant, jobID) }

// Fairness is a fairness key of a tenant in a queue.
type Fairness struct{ Queue, Tenant, Key string }

// Span is the range of keys [Start, End).
type Span struct{ Start, End []byte }

func PrefixSpan(prefix []byte) Span { return Span{prefix, PrefixEnd(prefix)} }

// FirstJob is the cursor of the first job.
func FirstJob() []byte { return []byte{KindJob} }
