package rows

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// DecodeExecution decodes a row. The result shares memory with value, which must be
// the result of Get or a copy. The caller fills in the fields that are stored in the
// key.
func DecodeExecution(key, value []byte) *storagev1.Execution {
	e := &storagev1.Execution{}
	if e.UnmarshalVTUnsafe(value) != nil {
		panic(keys.Corrupt(key))
	}
	return e
}

// DecodeNamed decodes a row whose key carries the names and the nominal instant.
func DecodeNamed(key, value []byte, id *keys.Identity) *storagev1.Execution {
	e := DecodeExecution(key, value)
	SetNames(e, id)
	return e
}

// SetNames fills in what EncodeNamed left out.
func SetNames(e *storagev1.Execution, id *keys.Identity) {
	e.Tenant, e.JobId = id.Tenant, id.JobID
	if e.NominalMs == 0 {
		e.NominalMs = id.NominalMS
	}
}

// EncodeNamed encodes a row without the tenant, job id and scheduled time, which its
// key already holds. They are a large part of a job's size on disk.
func EncodeNamed(e *storagev1.Execution) []byte {
	tenant, jobID, nominal := e.Tenant, e.JobId, e.NominalMs
	e.Tenant, e.JobId, e.NominalMs = "", "", 0
	value := MustEncode(e.MarshalVT())
	e.Tenant, e.JobId, e.NominalMs = tenant, jobID, nominal
	return value
}

// ExecutionAt returns the execution stored at key, or nil.
func ExecutionAt(r Reader, key []byte) *storagev1.Execution {
	if len(key) == 0 || key[0] == keys.KindRetrying || key[0] == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerStartDeadline {
		return nil
	}
	id, ok := keys.IdentityIn(key)
	if !ok && (key[0] != keys.KindLeased || len(key) != 9) {
		return nil
	}
	value, ok := r.Get(key)
	if !ok {
		return nil
	}
	e := DecodeExecution(key, value)
	if key[0] != keys.KindLeased && key[0] != keys.KindReady {
		SetNames(e, &id)
	}
	return e
}

// PeekLive decodes a leased, retrying, held or ready row. For a retrying row, which only
// points to the execution, it returns just the names and the incarnation. The result
// shares memory with value.
func PeekLive(key, value []byte) *storagev1.Execution {
	if key[0] == keys.KindLeased || key[0] == keys.KindReady {
		return DecodeExecution(key, value)
	}
	id := keys.MustIdentity(key)
	if key[0] == keys.KindRetrying {
		return &storagev1.Execution{Tenant: id.Tenant, JobId: id.JobID, Incarnation: id.Incarnation}
	}
	return DecodeNamed(key, value, &id)
}

// RetryTime returns the time of a retrying execution's timer.
func RetryTime(key, value []byte) int64 {
	k := keys.ReadPart(value)
	at := k.Time()
	if !k.End() {
		panic(keys.Corrupt(key))
	}
	return at
}

// HasStartDeadline reports whether a start deadline applies to e, or did until it started. e may be nil.
func HasStartDeadline(e *storagev1.Execution) bool {
	return e.GetTemplate().GetStartDeadlineMs() > 0 && !e.IgnoresStartDeadline
}

// StartDeadline is when e expires unless it has started.
func StartDeadline(e *storagev1.Execution) (atMS int64, ok bool) {
	return e.NominalMs + e.OffsetMs + e.Template.GetStartDeadlineMs(), HasStartDeadline(e) && e.FirstStartedMs == 0
}

// IsUnstarted reports whether e is ready, held or blocked, and has never been leased.
func IsUnstarted(e *storagev1.Execution) bool {
	state := e.GetState()
	return (state == storagev1.ExecutionState_EXECUTION_STATE_READY || state == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED) && e.FirstStartedMs == 0
}

// ExecutionIn decodes the execution that a row holds. It returns nil for other rows and
// for those that cannot be decoded.
func ExecutionIn(key, value []byte) *storagev1.Execution {
	e := &storagev1.Execution{}
	id, named := keys.IdentityIn(key)
	switch kind := key[0]; {
	case kind == keys.KindTimer && keys.TimerKindOf(key) != keys.TimerOneShot && keys.TimerKindOf(key) != keys.TimerRetry:
		return nil
	case kind == keys.KindRetrying, !named && kind != keys.KindLeased, e.UnmarshalVT(value) != nil:
		return nil
	case kind != keys.KindLeased && kind != keys.KindReady:
		SetNames(e, &id)
	}
	return e
}

// JobTemplate returns the template of the one-shot job whose execution is e, which may be nil.
func JobTemplate(e *storagev1.Execution) *storagev1.Template {
	return cmp.Or(e.GetUpdatedTemplate(), e.GetTemplate())
}

// HasLogIndex reports whether e has logs in rows of their own.
func HasLogIndex(e *storagev1.Execution) bool { return e.HasLogs && e.ShortLog == nil }
