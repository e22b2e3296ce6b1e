package executions

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Cancel cancels e, whose row is at key, asks its worker to stop, or lets its handler clean up first. A non-empty
// reason becomes its error. It returns the new state; an execution that has ended is
// unchanged.
func (s *Store) Cancel(key []byte, e *storagev1.Execution, reason string) storagev1.ExecutionState {
	switch {
	case e.FinishedMs != 0, s.mayContinueCleanup(e):
	case s.canBeginCleanup(e):
		s.beginCleanupAt(key, e, reason)
	default:
		return s.cancelNow(key, e, reason)
	}
	return e.State
}

// cancelNow is Cancel without the handler's cleanup.
func (s *Store) cancelNow(key []byte, e *storagev1.Execution, reason string) storagev1.ExecutionState {
	switch key[0] {
	case keys.KindLeased:
		if !e.CancelRequested {
			e.CancelRequested = true
			e.Error = reason
			s.PutLease(e)
			s.Events.Emit(storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED, e)
			s.Tx.Effects.Cancels = append(s.Tx.Effects.Cancels, leaseRef(e))
		}
		return storagev1.ExecutionState_EXECUTION_STATE_LEASED
	case keys.KindReady:
		s.DropReady(bytes.Clone(key), false)
	case keys.KindHeld:
		// A run needs its progress to wait for its steps, and those of a deleted tenant are about to lose it.
		if e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING && !s.Settings.TenantGone(e.Tenant) && !s.Runs.IsLost(e) {
			s.stopRun(key, e, reason)
			return e.State
		}
		s.DropHeld(key, e)
	case keys.KindTimer:
		if t, _ := keys.ParseTimer(key); t.Kind == keys.TimerOneShot {
			s.DropWaiting(key)
		} else {
			s.DropRetrying(key, e)
			s.Timers.Drop(key)
		}
	default:
		return e.State
	}
	if reason != "" {
		e.Error = reason
	}
	s.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	return storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
}

// stopRun begins to cancel a workflow run, which ends when its last step has.
func (s *Store) stopRun(key []byte, e *storagev1.Execution, reason string) {
	if !e.CancelRequested {
		e.CancelRequested, e.Error = true, reason
		s.Tx.Set(bytes.Clone(key), rows.EncodeNamed(e))
		s.Events.Emit(storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED, e)
		s.Runs.Stop(e)
	}
}

// CancelExecution cancels the execution at the command's hint.
func (s *Store) CancelExecution(c *storagev1.CancelExecution) result.Result {
	id, err := s.Tx.ParseExecutionID(c.ExecutionId)
	if err != nil {
		return result.Result{Refusal: result.Invalid("execution_id", "malformed")}
	}
	e := rows.ExecutionAt(s.Tx, c.Hint)
	if e == nil || keys.IdentityOf(e) != id {
		return result.Result{Refusal: result.Refuse(result.Moved, "the execution changed state after it was looked up")}
	}
	cancel := s.Cancel
	if c.SkipCleanup {
		cancel = s.cancelNow
	}
	state := cancel(c.Hint, e, bound.Clip(c.Reason))
	if c.SkipCleanup && state == storagev1.ExecutionState_EXECUTION_STATE_RUNNING && s.Tx.Meta.Level >= bound.CleanupLevel {
		s.Runs.SkipCleanup(e)
	}
	item := result.Item{State: state, CancelRequested: e.CancelRequested || e.Cleanup != nil && e.FinishedMs == 0}
	if state != storagev1.ExecutionState_EXECUTION_STATE_CANCELLED && !item.CancelRequested {
		item.Refusal = result.Refuse(result.FailedPrecondition, "the execution has ended")
	}
	return result.Result{Items: []result.Item{item}}
}

// CancelUnfinished is like cancel, but key may also be the row of a paused one-shot job.
func (s *Store) CancelUnfinished(key []byte, e *storagev1.Execution, reason string) {
	if key[0] != keys.KindJob {
		s.Cancel(key, e, reason)
		return
	}
	j := rows.JobAt(s.Tx, key)
	j.Template = nil
	s.Tx.PutJob(key, j)
	e.Error = reason
	s.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
}

// NoteReplaced records in e that a job with the same debounce key takes its place, and returns the reason for cancelling it. That
// is stored in rows and must not change.
func (s *Store) NoteReplaced(e *storagev1.Execution, byJobID string) (reason string) {
	if s.Tx.Meta.Level >= bound.KeyOptionsLevel {
		e.ReplacedBy = byJobID
	}
	return "replaced by job " + byJobID + ", which has the same debounce key"
}

// CancelByTask stores e as cancelled if a task matches it, and reports whether it did.
// The caller has dropped e's old row.
func (s *Store) CancelByTask(e *storagev1.Execution) bool {
	t := s.Tasks.CountCancelled(e)
	if t == nil {
		return false
	}
	if t.Reason != "" {
		e.Error = t.Reason
	}
	s.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	return true
}

// CancelIfMatched cancels the execution that is now stored at key, if a task matches it.
func (s *Store) CancelIfMatched(key []byte) {
	value, ok := s.Tx.Get(key)
	if !ok {
		return
	}
	if e, _ := tasks.UnfinishedIn(rows.Row{Key: key, Value: value}); e != nil {
		if t := s.Tasks.CountStored(e); t != nil {
			s.CancelUnfinished(key, e, t.Reason)
		}
	}
}

// FireStartDeadline expires an execution that is ready or held and has never started,
// or a workflow run of which no step has. It also ends a cleanup that is ready or held at its deadline.
// The timers of executions that did start stay in the index until they fire, because
// removing them would cost every execution an extra write.
func (s *Store) FireStartDeadline(t *txn.DueTimer) {
	s.Tx.Work++
	s.Tx.Delete(t.Key)
	if value, ok := s.Tx.Get(t.Value); ok {
		if e := rows.DecodeExecution(t.Value, value); e.FirstStartedMs == 0 {
			s.DropReady(t.Value, false)
			s.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_EXPIRED)
		} else if s.isCleanupOverdue(e) {
			s.cancelNow(t.Value, e, "")
		}
		return
	}
	held := keys.OfExecution(keys.KindHeld, &t.ID)
	if value, ok := s.Tx.Get(held); ok {
		if e := rows.DecodeNamed(held, value, &t.ID); e.FirstStartedMs == 0 || s.Runs.IsUndelivered(e) {
			s.DropHeld(held, e)
			s.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_EXPIRED)
		} else if s.isCleanupOverdue(e) {
			s.cancelNow(held, e, "")
		}
	}
}
