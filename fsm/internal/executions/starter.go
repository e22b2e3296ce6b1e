package executions

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Starter decides what happens to an execution that could run now, and grants leases.
type Starter struct {
	Tx         *txn.Tx
	Timers     *txn.Timers
	Settings   *settings.Cache
	Permits    *permits.Limiter
	Records    *jobstore.Records
	Status     *jobstore.Status
	Events     *events.Log
	Tasks      *tasks.Registry
	Executions *Store
	Sequences  *runs.Sequences
	Runs       *runs.Table

	// leases are those granted by the current command.
	leases []*storagev1.Execution
	// The leases of the whole entry, which share one timer row.
	firstFencing, lastFencing uint64
	leaseEndMS                int64
}

// Admit handles an execution that could run now. Unless mayStart cancels, holds or
// expires it, or it has to wait for others, it is leased to a waiting claim or becomes ready.
func (s *Starter) Admit(e *storagev1.Execution, d *Matcher) {
	s.Tasks.MarkIfNew(e)
	if s.Executions.blockExtraRun(e) || !s.mayStart(e) || s.waitForOthers(e) {
		return
	}
	if w := s.match(d, e); w != nil {
		s.Permits.Charge(e)
		s.lease(e, w)
		return
	}
	s.Executions.armStartDeadline(e)
	s.Executions.putReady(e)
}

// waitForOthers stores e as blocked if it is behind another job of its sequence or debounce key, or as running if it is a workflow
// run. It reports whether it did either.
func (s *Starter) waitForOthers(e *storagev1.Execution) bool {
	switch {
	case s.Sequences.Block(e), s.Executions.awaitsPredecessor(e):
		s.Executions.putBlocked(e)
	case rows.IsRun(e):
		s.Executions.armStartDeadline(e)
		s.Runs.Begin(e)
		e.FirstStartedMs = cmp.Or(e.FirstStartedMs, s.Tx.Meta.ClockMs)
		s.Executions.putHeld(e, storagev1.ExecutionState_EXECUTION_STATE_RUNNING, storagev1.EventType_EVENT_TYPE_RUNNING)
	default:
		return false
	}
	s.Tx.ChargeBytes(e.SizeVT())
	return true
}

// mayStart reports whether e may be leased. If not, it has stored e as cancelled (a
// task matches it, its job is deleted, its run or parent has stopped, or a later occurrence or job replaces it), held (paused),
// expired (past its start deadline) or dead (too late to retry). The caller has dropped e's old row.
// An execution that may start has the retry policy of that attempt.
func (s *Starter) mayStart(e *storagev1.Execution) bool {
	s.beginCleanupIfCancelled(e)
	if e.Cleanup != nil {
		return s.mayStartCleanup(e)
	}
	switch stop := s.Status.StopOf(e); {
	case s.Executions.CancelByTask(e):
		return false
	case stop == storagev1.JobState_JOB_STATE_DELETED, s.Runs.HasStopped(e):
		s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
		return false
	case e.Template.GetSequence() != nil && s.Tasks.IsDeleting(e): // the task may have deleted the jobs before it
		s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
		return false
	case s.Executions.Journals.IsOrphan(e):
		e.Error = s.Executions.Journals.OrphanReason(e)
		s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
		return false
	case s.Status.Successor(e) != "":
		e.Error = s.Executions.NoteReplaced(e, s.Status.Successor(e))
		s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
		return false
	case stop == storagev1.JobState_JOB_STATE_PAUSED || s.Status.PausedByRule(e):
		s.hold(e)
		return false
	}
	if s.Status.Superseded(e) {
		s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
		return false
	}
	if deadline, ok := rows.StartDeadline(e); ok && s.Tx.Stamp >= deadline {
		s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_EXPIRED)
		return false
	}
	spec.PrepareRetry(e, s.Settings.Retry(e.Template, s.Tx.Meta.Level))
	if s.isTooLate(e) {
		s.giveUp(e, new(storagev1.Attempt), spec.TooLateError(e, e.Error))
		return false
	}
	return true
}

// hold sets e aside until a pause ends.
func (s *Starter) hold(e *storagev1.Execution) {
	s.Executions.armStartDeadline(e)
	s.Executions.putHeld(e, storagev1.ExecutionState_EXECUTION_STATE_READY, storagev1.EventType_EVENT_TYPE_HELD)
}

// expireLateRun reports whether e is a step of a run that has missed its start deadline. If so, it cancels e and expires the run.
// A claim can arrive before the deadline's timer fires, for example after an outage.
func (s *Starter) expireLateRun(e *storagev1.Execution) bool {
	if !rows.IsStep(e) {
		return false
	}
	run := s.Runs.Get(keys.IdentityOf(e))
	if run == nil || run.Delivered {
		return false
	}
	id := rows.OwnerOf(run.Run, run.ID)
	key := keys.OfExecution(keys.KindHeld, &id)
	owner := rows.ExecutionAt(s.Tx, key)
	if !rows.HasStartDeadline(owner) {
		return false
	}
	if deadline, _ := rows.StartDeadline(owner); s.Tx.Stamp < deadline {
		return false
	}
	s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	s.Executions.DropHeld(key, owner)
	s.Executions.PutEnded(owner, storagev1.ExecutionState_EXECUTION_STATE_EXPIRED)
	return true
}

// isTooLate reports whether e's retry policy forbids starting an attempt now.
func (s *Starter) isTooLate(e *storagev1.Execution) bool {
	return spec.RetryOf(e).GetStrictMaxElapsed() && s.Tx.Meta.Level >= bound.StrictElapsedLevel && spec.TooLateToRetry(e, s.Tx.Stamp)
}

// giveUp makes e a dead letter, and notes its new state in at, the attempt that has just ended. If e is requeued, the time limit of its
// retry policy starts again.
func (s *Starter) giveUp(e *storagev1.Execution, at *storagev1.Attempt, message string) {
	e.Error, e.BudgetStartedMs = message, 0
	if s.Status.OutlivedJob(e) { // it could never be requeued, and its payload is gone
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		s.Executions.PutEnded(e, at.State)
		return
	}
	at.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	s.Executions.PutDead(e)
}

// lease grants e to a worker under the next fencing number. The caller has dropped e's old row.
func (s *Starter) lease(e *storagev1.Execution, to *pollDemand) {
	leaseMS := cmp.Or(to.LeaseMs, e.Template.GetLeaseMs(), bound.DefaultLeaseMS)
	s.Tx.Meta.Fencing++
	e.State = storagev1.ExecutionState_EXECUTION_STATE_LEASED
	e.Attempt++
	e.Fencing, e.ClaimId, e.Worker, e.Prefetched = s.Tx.Meta.Fencing, to.ClaimId, to.Worker, to.prefetches
	e.LeasedMs = s.Tx.Meta.ClockMs
	e.LeaseLengthMs, e.DeadlineMs = leaseMS, s.Tx.Stamp+leaseMS
	e.CancelRequested = false
	s.startTimeLimits(e)
	start := result.Activity{Kind: result.OtherAttemptStarted}
	if e.FirstStartedMs == 0 {
		e.FirstStartedMs = e.LeasedMs
		s.Runs.NoteDelivered(e)
		if !rows.IsLateByDesign(e) {
			start = result.Activity{Kind: result.FirstAttemptStarted, MS: e.LeasedMs - e.NominalMs - e.OffsetMs}
			s.Tx.Effects.LatenessMS = append(s.Tx.Effects.LatenessMS, start.MS)
		}
	}
	s.Executions.Report(e, start)
	s.Executions.PutLease(e)
	s.Tx.Meta.Leased++
	s.Permits.CountLease(e, 1)
	s.Events.Emit(storagev1.EventType_EVENT_TYPE_LEASED, e)
	s.leases = append(s.leases, e)
	if s.firstFencing == 0 {
		s.firstFencing, s.leaseEndMS = e.Fencing, e.DeadlineMs
	}
	s.lastFencing = e.Fencing
	s.leaseEndMS = min(s.leaseEndMS, e.DeadlineMs)
}

// startTimeLimits starts the attempt timeout of a new lease and, for a first attempt,
// the time limit of the retry policy.
func (s *Starter) startTimeLimits(e *storagev1.Execution) {
	if !s.Tx.HasJobFeatures() {
		return
	}
	t := e.Template
	if ms := cmp.Or(t.GetAttemptTimeoutMs(), s.Settings.Queues[t.GetQueue()].GetAttemptTimeoutMs()); ms > 0 {
		e.AttemptDeadlineMs = s.Tx.Stamp + min(ms, bound.MaxDurationMS) + spec.PrefetchWaitMS(e)
		e.DeadlineMs = min(e.DeadlineMs, e.AttemptDeadlineMs)
	}
	if spec.RetryOf(e).GetMaxElapsedMs() > 0 && e.BudgetStartedMs == 0 {
		e.BudgetStartedMs = e.LeasedMs
	}
}

// TakeLeases returns the leases granted since the previous call.
func (s *Starter) TakeLeases() (leases []*storagev1.Execution) {
	leases, s.leases = s.leases, nil
	return leases
}

// SaveLeaseTimer writes the one timer for all leases of the entry.
func (s *Starter) SaveLeaseTimer() {
	if s.firstFencing != 0 {
		s.Timers.Put(s.leaseEndMS, keys.LeaseTimer(s.leaseEndMS, s.firstFencing), rows.EncodeU64(s.lastFencing), keys.TimerLeaseEnd, "")
		s.firstFencing = 0
	}
}
