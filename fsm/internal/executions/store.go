// Package executions stores executions (Store), takes them from due to leased (Starter), and handles
// heartbeats, completions, timeouts, lost leases and retries (Tracker). It also stores the lines that
// attempts log (Logs). Its parts belong to one fsm.Machine and are not safe for concurrent use.
//
// An execution has one row, whose key depends on its state. The Put methods write
// the row under its new key and the Drop methods remove the old one. Both maintain
// the counters, so every state transition is one drop and one put.
//
// The end of an execution can start its job's next occurrence, or a backfill's, within the same
// command. That recursion is the only cycle among the parts of the state machine. Store makes
// the call through a function that it is given, and only for executions marked as tracked.
package executions

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Store moves executions from one state to another.
type Store struct {
	Tx        *txn.Tx
	Timers    *txn.Timers
	Expiry    *txn.Expiry
	Settings  *settings.Cache
	Permits   *permits.Limiter
	Status    *jobstore.Status
	Events    *events.Log
	Tasks     *tasks.Registry
	Logs      *Logs
	Sequences *runs.Sequences
	Runs      *runs.Table
	Journals  *journals.Table

	// OnEnded is called after a tracked execution has ended. See the package comment.
	OnEnded func(*storagev1.Execution)
}

// PutWaiting writes a one-shot's execution before its time.
func (s *Store) PutWaiting(e *storagev1.Execution) {
	e.State = storagev1.ExecutionState_EXECUTION_STATE_WAITING
	key := keys.JobTimer(e.NominalMs, keys.TimerOneShot, e.Tenant, e.JobId)
	s.Timers.Put(e.NominalMs, key, rows.EncodeNamed(e), keys.TimerOneShot, e.Template.GetQueue())
	s.Tx.Meta.Waiting++
	s.Events.NoteLeftWaiting(false)
}

func (s *Store) DropWaiting(key []byte) {
	s.Tx.Delete(key)
	s.Tx.Meta.Waiting--
	s.Events.NoteLeftWaiting(true)
}

func (s *Store) putReady(e *storagev1.Execution) {
	key := s.assignReadyKey(e)
	e.State = storagev1.ExecutionState_EXECUTION_STATE_READY
	e.ReadyMs = s.Tx.Meta.ClockMs
	value := rows.MustEncode(e.MarshalVT())
	s.Tx.Set(key, value)
	s.Tx.Meta.Ready++
	s.Events.Emit(storagev1.EventType_EVENT_TYPE_READY, e)
	// A cancelled step can be requeued, and a job that is updated can leave its queue as a workflow and return.
	if rows.IsStep(e) || e.OneShot && e.JobVersion > 1 {
		s.announceAgain(e, key, value)
		return
	}
	s.announceReady(e, key, value)
}

// assignReadyKey returns the key that e gets if it becomes ready at the shard's level, and records the key's form in e.
func (s *Store) assignReadyKey(e *storagev1.Execution) []byte {
	e.ReadyKeyHasOffset = s.Tx.Meta.Level >= bound.DueOrderLevel && keys.FitsReadyKey(e.OffsetMs) && (e.ReadyKeyHasOffset || s.jobKnowsOffset(e))
	return keys.Ready(e)
}

// jobKnowsOffset reports whether e would be found under a key with its jitter offset. A job does not remember the offsets that it had below
// bound.DueOrderLevel.
func (s *Store) jobKnowsOffset(e *storagev1.Execution) bool {
	isNew := e.State == storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED && !rows.IsStep(e)
	return isNew || slices.Contains(series.Offsets(rows.ReadJob(s.Tx, e.Tenant, e.JobId)), e.OffsetMs)
}

// moveReady rewrites the ready row at oldKey under e's current key.
func (s *Store) moveReady(oldKey []byte, e *storagev1.Execution) {
	key := s.assignReadyKey(e)
	value := rows.MustEncode(e.MarshalVT())
	s.Tx.Set(key, value)
	if bytes.Equal(key, oldKey) {
		return
	}
	s.Tx.Delete(oldKey)
	s.Tx.Effects.Unready = append(s.Tx.Effects.Unready, oldKey)
	s.announceAgain(e, key, value)
}

// announceAgain is announceReady for a key that the entry may have removed.
//
// The dispatcher applies an entry's additions before its removals, so a key that the
// entry removes and then writes again must appear in neither. Its size estimate is then
// out of date, which the dispatcher tolerates by releasing leases that do not fit.
func (s *Store) announceAgain(e *storagev1.Execution, key, value []byte) {
	if i := slices.IndexFunc(s.Tx.Effects.Unready, func(k []byte) bool { return bytes.Equal(k, key) }); i >= 0 {
		s.Tx.Effects.Unready = slices.Delete(s.Tx.Effects.Unready, i, i+1)
		return
	}
	s.announceReady(e, key, value)
}

// announceReady notifies the dispatcher of a new ready row.
func (s *Store) announceReady(e *storagev1.Execution, key, value []byte) {
	t := e.Template
	s.Tx.Effects.Ready = append(s.Tx.Effects.Ready, result.ReadyRef{
		Key: key, Queue: t.GetQueue(), Priority: t.GetPriority(), Tenant: e.Tenant, FairnessKey: t.GetFairnessKey(),
		NominalMS: e.NominalMs, ReadyMS: e.ReadyMs, LeaseBytes: rows.LeaseBytes(key, value), UnblockedMS: rows.UnblockedMS(e),
	})
}

// DropReady removes a ready row; picked says that the dispatcher knows, because it chose it.
func (s *Store) DropReady(key []byte, picked bool) {
	s.Tx.Delete(key)
	s.Tx.Meta.Ready--
	if !picked {
		s.Tx.Effects.Unready = append(s.Tx.Effects.Unready, key)
	}
}

// putHeld sets e aside, where the dispatcher does not see it. The state says what it waits for: READY for the end of a pause,
// BLOCKED for another execution, and RUNNING for its own steps.
func (s *Store) putHeld(e *storagev1.Execution, state storagev1.ExecutionState, event storagev1.EventType) {
	e.State, e.ReadyMs = state, s.Tx.Meta.ClockMs
	id := keys.IdentityOf(e)
	s.Tx.Set(keys.OfExecution(keys.KindHeld, &id), rows.EncodeNamed(e))
	*rows.HeldGauge(s.Tx.Meta, state)++
	s.Events.Emit(event, e)
}

// putBlocked sets e aside until a wake admits it again.
func (s *Store) putBlocked(e *storagev1.Execution) {
	e.WasBlocked = true
	s.armStartDeadline(e)
	s.putHeld(e, storagev1.ExecutionState_EXECUTION_STATE_BLOCKED, storagev1.EventType_EVENT_TYPE_BLOCKED)
}

// DropHeld removes the held row of e.
func (s *Store) DropHeld(key []byte, e *storagev1.Execution) {
	s.Tx.Delete(key)
	*rows.HeldGauge(s.Tx.Meta, e.State)--
	e.CancelRequested = false
}

// PutRetrying lets e wait until an instant; event is RETRYING or SNOOZED.
func (s *Store) PutRetrying(e *storagev1.Execution, atMS int64, event storagev1.EventType) {
	s.writeRetrying(e, atMS)
	s.Events.Emit(event, e)
}

func (s *Store) writeRetrying(e *storagev1.Execution, atMS int64) {
	e.State = storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	e.ReadyMs = atMS
	id := keys.IdentityOf(e)
	s.Timers.Put(atMS, keys.ExecutionTimer(atMS, keys.TimerRetry, &id), rows.EncodeNamed(e), keys.TimerRetry, e.Template.GetQueue())
	s.Tx.Set(keys.OfExecution(keys.KindRetrying, &id), keys.AppendTime(make([]byte, 0, 8), atMS))
	s.Tx.Meta.Retrying++
	if e.Suspension != nil {
		s.Tx.Meta.Suspended++
	}
}

// DropRetrying removes the timer at key, which holds e, and ends e's suspension if it has one.
func (s *Store) DropRetrying(key []byte, e *storagev1.Execution) {
	id := keys.IdentityOf(e)
	s.Tx.Delete(key)
	s.Tx.Delete(keys.OfExecution(keys.KindRetrying, &id))
	s.Tx.Meta.Retrying--
	if e.Suspension != nil {
		e.Suspension = nil
		s.Tx.Meta.Suspended--
	}
}

func (s *Store) PutLease(e *storagev1.Execution) {
	s.Tx.Put(keys.Leased(e.Fencing), e)
}

// DropLease ends e's lease; the attempt was recorded before.
func (s *Store) DropLease(e *storagev1.Execution) {
	s.Tx.Delete(keys.Leased(e.Fencing))
	s.Tx.Meta.Leased--
	s.Permits.CountLease(e, -1)
	s.Tx.Effects.Ended = append(s.Tx.Effects.Ended, leaseRef(e))
	s.Journals.LeaseEnded(e)
	e.Fencing, e.Worker, e.ClaimId = 0, "", ""
	e.LeasedMs, e.LeaseLengthMs, e.DeadlineMs, e.GraceStartMs = 0, 0, 0, 0
	e.CancelRequested, e.Prefetched = false, false
}

// HistoryBucket returns the history bucket for e if it ends now.
func (s *Store) HistoryBucket(e *storagev1.Execution) uint32 {
	retentionMS := s.Settings.Retention(e.Tenant, e.Template)
	if e.OneShot && s.Tx.Meta.Level >= bound.ShortRetentionLevel {
		// The job is removed with its history, after which a retried create that has only an id would run it again.
		retentionMS = max(retentionMS, bound.HourMS)
	}
	return keys.HistoryBucket(s.Tx.Meta, retentionMS)
}

// armStartDeadline limits how long e stays ready or held, if it has a start deadline or is cleaning up.
func (s *Store) armStartDeadline(e *storagev1.Execution) {
	if e.Cleanup != nil {
		s.armDeadline(e, e.Cleanup.DeadlineMs, s.assignReadyKey(e))
	} else if at, ok := rows.StartDeadline(e); ok {
		s.armDeadline(e, at, s.assignReadyKey(e))
	}
}

func (s *Store) armDeadline(e *storagev1.Execution, atMS int64, readyKey []byte) {
	id := keys.IdentityOf(e)
	s.Timers.Put(atMS, keys.ExecutionTimer(atMS, keys.TimerStartDeadline, &id), readyKey, keys.TimerStartDeadline, "")
}

// Report adds an activity of e to the entry's effects.
func (s *Store) Report(e *storagev1.Execution, activity result.Activity) {
	activity.Tenant, activity.Queue = e.Tenant, e.Template.GetQueue()
	s.Tx.Effects.Activities = append(s.Tx.Effects.Activities, activity)
}

func leaseRef(e *storagev1.Execution) result.LeaseRef {
	return result.LeaseRef{Fencing: e.Fencing, ClaimID: e.ClaimId, Queue: e.Template.GetQueue(),
		Tenant: e.Tenant, FairnessKey: e.Template.GetFairnessKey(), Worker: e.Worker}
}
