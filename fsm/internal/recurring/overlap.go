package recurring

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// With strict overlap, two more kinds of execution block a job's next occurrence and are
// listed in its live_ms:
//
//   - A triggered execution, under its nominal time. A trigger is refused while anything
//     is listed.
//   - A predecessor: a leased execution of a deleted job with the same id. It is listed
//     under its negated fencing number, which cannot be mistaken for a time. The deleted
//     job's stop marker ends it together with that lease, and cancels its other
//     executions before they start.
//
// If the job is exclusive, so do its extra runs, which package executions admits one at a time. They give way to queued occurrences. An
// extra run delays an occurrence, but is not cancelled by it, and causes only further occurrences to be skipped.

// wait queues an occurrence behind a live execution of its job. Its execution is
// created when it starts, from the job's definition at that time.
func (s *Scheduler) wait(tenant, jobID string, j *storagev1.Job, nominal int64, late bool) {
	cancels := j.Overlap == storagev1.Overlap_OVERLAP_CANCEL_RUNNING
	if cancels {
		s.Verdicts.DropQueued(tenant, jobID, j, series.WhySkippedOverlap)
	}
	j.QueuedMs = append(j.QueuedMs, nominal)
	if late {
		j.QueuedLateMs = append(j.QueuedLateMs, nominal)
	}
	if cancels {
		s.cancelLive(tenant, jobID, j)
	}
}

// StartQueued starts queued occurrences that are no longer blocked.
func (s *Scheduler) StartQueued(tenant, jobID string, j *storagev1.Job) {
	for len(j.QueuedMs) > 0 && !(series.Blocks(j) && len(j.LiveMs) > 0) && !series.IsPausedOrDeleted(j) {
		nominal := j.QueuedMs[0]
		j.QueuedMs = j.QueuedMs[1:]
		late := len(j.QueuedLateMs) > 0 && j.QueuedLateMs[0] == nominal
		if late {
			j.QueuedLateMs = j.QueuedLateMs[1:]
		}
		s.start(tenant, jobID, j, nominal, late, nil)
	}
}

// cancelLive cancels j's live executions that are not running. One that was triggered or
// is ready in another stream is cancelled when it would start, and a leased one at its
// worker's next report. See jobstore.Status.Superseded.
func (s *Scheduler) cancelLive(tenant, jobID string, j *storagev1.Job) {
	f := search.NewFinder(s.Tx, 0)
	for _, nominal := range slices.Clone(j.LiveMs) {
		id := keys.ScheduledIdentity(tenant, jobID, j, nominal)
		e, key := f.Retrying(&id)
		if e == nil {
			e, key = f.Held(&id)
		}
		if e == nil {
			t := j.Template
			e, key = f.InStream(&id, t.GetQueue(), t.GetPriority(), t.GetFairnessKey(), series.Offsets(j)...)
		}
		if e != nil && !e.ExtraRun {
			s.Executions.Cancel(key, e, "")
		}
		if j.Triggered && s.Tx.Meta.Running > 0 {
			s.cancelTriggeredRuns(id)
		}
		if j.Triggered && s.Tx.Meta.Suspended > 0 {
			s.cancelTriggeredSuspensions(id)
		}
	}
}

// cancelTriggeredRuns cancels the running workflows that were triggered at the nominal time of id and block their job. No worker
// reports on a run itself, so it must be found to be cancelled.
func (s *Scheduler) cancelTriggeredRuns(id keys.Identity) {
	for _, row := range s.triggeredAt(keys.KindHeld, id) {
		if e := rows.ExecutionAt(s.Tx, row.Key); isReplaceable(e) && e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING {
			s.Executions.Cancel(row.Key, e, "")
		}
	}
}

// cancelTriggeredSuspensions is cancelTriggeredRuns for suspended executions, which might otherwise block their job for ever.
func (s *Scheduler) cancelTriggeredSuspensions(id keys.Identity) {
	for _, row := range s.triggeredAt(keys.KindRetrying, id) {
		if e, key := search.NewFinder(s.Tx, 0).Retrying(new(keys.MustIdentity(row.Key))); isReplaceable(e) && e.Suspension != nil {
			s.Executions.Cancel(key, e, "")
		}
	}
}

// isReplaceable reports whether a later occurrence may cancel e, which may be nil.
func isReplaceable(e *storagev1.Execution) bool { return e.GetBlocks() && !e.ExtraRun }

// triggeredAt returns the rows of a kind whose executions were triggered at the nominal time of id. Several can block only if they
// were adopted, which bounds the search.
func (s *Scheduler) triggeredAt(kind byte, id keys.Identity) []rows.Row {
	id.Kind = storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER
	start := keys.OfExecution(kind, &id)
	page, _ := rows.Page(s.Tx, start, keys.PrefixEnd(start[:len(start)-1]), bound.MaxAdoptedExecutions) // with any discriminator
	return page
}

// ExecutionEnded updates e's job after the tracked execution e has ended.
func (s *Scheduler) ExecutionEnded(e *storagev1.Execution) {
	if s.Tx.HasJobFeatures() {
		s.predecessorEnded(e)
	}
	if e.ExtraRun {
		s.extraRunEnded(e)
	}
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL {
		s.Backfills.executionEnded(e)
		return
	}
	if e.ExtraRun {
		return
	}
	j := s.Status.JobOf(e)
	if j == nil {
		return
	}
	outcome := e.State
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER || e.Restored {
		outcome = storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED
	}
	s.unblock(e.Tenant, e.JobId, j, e.NominalMs, outcome)
}

// extraRunEnded lets the next execution of e's job start.
func (s *Scheduler) extraRunEnded(e *storagev1.Execution) {
	switch j := s.Status.JobOf(e); {
	case j == nil:
	case e.Blocks:
		s.unblock(e.Tenant, e.JobId, j, e.NominalMs, storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED)
	default: // it may have been the next to start
		s.Executions.WakeExtraRun(e.Tenant, e.JobId, j)
	}
}

// unblock removes one entry from j's live executions and starts the occurrences that
// were queued behind it, or else an extra run. outcome counts towards pause_after_failures
// unless it is unspecified.
func (s *Scheduler) unblock(tenant, jobID string, j *storagev1.Job, entry int64, outcome storagev1.ExecutionState) {
	isOpen := s.Status.IsOpen(j)
	if !isOpen {
		s.Status.Open(tenant, jobID, j)
	}
	// Triggered executions can share a nominal time, so remove only one entry.
	if i := slices.Index(j.LiveMs, entry); i >= 0 {
		j.LiveMs = slices.Delete(j.LiveMs, i, i+1)
	}
	if len(j.LiveMs) == 0 {
		j.ExtraRunIsLive = false
	}
	switch outcome {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		j.Failures = 0
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		s.countFailure(tenant, jobID, j)
	default:
	}
	s.StartQueued(tenant, jobID, j)
	s.Executions.WakeExtraRun(tenant, jobID, j)
	if !isOpen {
		s.Status.Close()
		s.Tx.PutProgress(keys.Job(tenant, jobID), j)
	}
}

// TrackLive makes the live executions at keys block the next occurrence, after their
// job was given an overlap policy or strict overlap.
func (s *Scheduler) TrackLive(j *storagev1.Job, rowKeys [][]byte) {
	for _, key := range rowKeys {
		e := rows.ExecutionAt(s.Tx, key)
		if e != nil && key[0] == keys.KindLeased && series.IsStrict(j) && s.Status.StopOf(e) == storagev1.JobState_JOB_STATE_DELETED {
			s.trackPredecessor(j, e)
		}
		if e == nil || e.Incarnation != j.Incarnation || !overlapCovers(j, e.Kind) || e.Blocks {
			continue
		}
		if e.State == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED { // an extra run that has yet to be admitted
			continue
		}
		e.Blocks, e.Tracked = true, true
		e.ExtraRun = e.ExtraRun || e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL
		j.LiveMs = append(j.LiveMs, e.NominalMs)
		if key[0] == keys.KindReady || key[0] == keys.KindLeased {
			s.Tx.Put(key, e)
			continue
		}
		s.Tx.Set(key, rows.EncodeNamed(e))
	}
	slices.Sort(j.LiveMs)
}

// AdoptPredecessors makes the predecessors of a new strict job block its occurrences. It
// reads nothing unless a job with the same id was deleted recently. A refusal leaves
// everything unchanged.
func (s *Scheduler) AdoptPredecessors(tenant, jobID string, j *storagev1.Job) *result.Refusal {
	if !series.IsStrict(j) || s.Status.Marker(tenant, jobID).DeletedTo == 0 {
		return nil
	}
	f := search.NewFinder(s.Tx, max(1, bound.MaxHintRows-s.Tx.Searched))
	keys := f.Predecessors(tenant, jobID, j.Incarnation)
	s.Tx.Searched += f.Spent
	if f.Exceeded() || len(keys) > bound.MaxAdoptedExecutions {
		return result.Refuse(result.ResourceExhausted,
			"too many executions are running to apply the overlap policy to those of the deleted job with this id; try again later")
	}
	s.TrackLive(j, keys)
	return nil
}

// trackPredecessor makes the leased execution e block j's next occurrence.
func (s *Scheduler) trackPredecessor(j *storagev1.Job, e *storagev1.Execution) {
	if entry := rows.PredecessorEntry(e.Fencing); !slices.Contains(j.LiveMs, entry) {
		j.LiveMs = append(j.LiveMs, entry)
		e.Tracked = true
		s.Executions.PutLease(e)
	}
}

// predecessorEnded unblocks the job that replaced e's, if that job was waiting for e.
func (s *Scheduler) predecessorEnded(e *storagev1.Execution) {
	if len(e.Attempts) == 0 || e.Incarnation > s.Status.Marker(e.Tenant, e.JobId).DeletedTo {
		return
	}
	entry := rows.PredecessorEntry(e.Attempts[len(e.Attempts)-1].Fencing)
	if j := s.Status.Job(e.Tenant, e.JobId); slices.Contains(j.GetLiveMs(), entry) {
		s.unblock(e.Tenant, e.JobId, j, entry, storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED)
	}
}

// overlapsTo returns the time up to which the due occurrences in [next, last] are
// skipped because an earlier one is live. The result is less than next if none is
// skipped.
func overlapsTo(j *storagev1.Job, next, last int64) int64 {
	waits := len(j.QueuedMs)
	switch {
	case !series.Blocks(j) || len(j.LiveMs) == 0,
		j.Overlap == storagev1.Overlap_OVERLAP_SKIP && j.ExtraRunIsLive && waits == 0,
		j.Overlap == storagev1.Overlap_OVERLAP_QUEUE_ONE && waits == 0,
		j.Overlap == storagev1.Overlap_OVERLAP_QUEUE_ALL && waits < bound.MaxQueued:
		return next - 1
	case j.Overlap == storagev1.Overlap_OVERLAP_CANCEL_RUNNING: // Each would replace the one before it.
		to, _ := series.LastUpTo(j, last-1)
		return to
	default:
		return last
	}
}

// overlapCovers reports whether j's overlap policy applies to its executions of a kind.
func overlapCovers(j *storagev1.Job, kind storagev1.ExecutionKind) bool {
	switch kind {
	case storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER:
		return series.IsStrict(j)
	case storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL:
		return series.IsExclusive(j)
	default:
		return kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
	}
}
