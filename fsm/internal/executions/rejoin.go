package executions

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A requeued child reports to its parent again, so that requeueing both repairs a failure without doing the child's work twice. The
// parent's entry becomes pending again, unless the parent has recorded an effect since the failure, which may have compensated for it.
// A parent that is leased may be doing that right now. Its worker is asked to suspend it once no function is running, and the entry is
// left until then, or until the parent's own requeue.

// ChildRefusal returns why the dead letter e cannot be requeued if it is a child, or nil. Tasks store the texts.
func (s *Store) ChildRefusal(e *storagev1.Execution, detach bool) *result.Refusal {
	if !e.Parent.GetReported() || s.Tx.Meta.Level < bound.SafeDefaultsLevel {
		return nil
	}
	if !detach && journals.NeedsDetach(s.Tx, e) {
		return result.Refuse(result.FailedPrecondition, "its parent has run another step or has ended since this child failed, and may have "+
			"compensated for the failure; to run the child again all the same, set detach (--detach); the parent is %s", e.Parent.ExecutionId)
	}
	_, index := rows.ParentJournal(e.Parent)
	if j := s.Journals.At(index); j != nil && j.RevocableFailure(e.Parent.Name) != nil && !j.CanNoteRejoining(e.Parent.Name) {
		return result.Refuse(result.FailedPrecondition, "its parent has yet to take back %d other requeued children; try again when the "+
			"parent is suspended, or requeue it first if it has failed", bound.MaxRequeuedChildren)
	}
	return nil
}

// RejoinParent links the child e, which is being requeued, to its parent again if it can. The caller stores e.
func (s *Starter) RejoinParent(e *storagev1.Execution) {
	if !e.Parent.GetReported() || s.Tx.Meta.Level < bound.RelativesLevel {
		return
	}
	id, index := rows.ParentJournal(e.Parent)
	j := s.Executions.Journals.At(index)
	var entry *storagev1.JournalEntry
	if j != nil {
		entry = j.RevocableFailure(e.Parent.Name)
	}
	if entry.GetChildJobId() != e.JobId {
		e.Parent = e.Parent.CloneVT() // it may belong to the job
		e.Parent.Detached = s.Tx.Meta.Level >= bound.SafeDefaultsLevel
		return
	}
	parent, key := search.NewFinder(s.Tx, 0).Unleased(&id)
	switch {
	case parent != nil:
		j.Reopen(entry, e)
	case s.Tx.Meta.Level >= bound.SafeDefaultsLevel:
		j.NoteRejoining(entry.Name)
	default:
		j.NoteRequeued(entry.Name)
	}
	j.Save()
	if parent.GetSuspension() != nil { // what it waits for may depend on the failure
		s.Resume(key, parent)
	}
}

// rejoinAfterAttempt is RejoinChildren for a parent whose worker has suspended or released it. If the entry has no budget left, the
// parent's next worker is asked to suspend it again.
func (s *Store) rejoinAfterAttempt(e *storagev1.Execution) {
	if j := s.Journals.Of(e); j != nil && len(j.Rejoining) > 0 && s.Tx.Work < bound.MaxBatch {
		s.Tx.Work += s.RejoinChildren(e)
	}
}

// RejoinChildren gives the parent e, whose handler is not running, the children that were requeued while it was. It returns how many it
// has examined. Those that it cannot find are left for the parent's next requeue.
func (s *Store) RejoinChildren(e *storagev1.Execution) int {
	j := s.Journals.Of(e)
	if j == nil || len(j.RequeuedChildren)+len(j.Rejoining) == 0 {
		return 0
	}
	names := slices.Concat(j.RequeuedChildren, j.Rejoining)
	j.RequeuedChildren, j.Rejoining = nil, nil
	var finished []*storagev1.Execution
	leases := search.NewLeases(s.Tx)
	for _, name := range names {
		entry := j.RevocableFailure(name)
		job := s.Status.Job(e.Tenant, entry.GetChildJobId())
		if entry == nil || job.GetParent() == nil || job.State == storagev1.JobState_JOB_STATE_DELETED {
			continue
		}
		child := search.LocateOneShot(s.Tx, e.Tenant, entry.ChildJobId, job)
		if child.Execution == nil && !child.Finished && s.Tx.Meta.Level >= bound.SafeDefaultsLevel {
			if s.Tx.Searched >= bound.MaxFindRows {
				j.NoteRejoining(name)
				continue
			}
			child.Execution, child.Key = leases.OneShot(e.Tenant, entry.ChildJobId, job)
		}
		switch {
		case child.Execution.GetParent() == nil && !child.Finished:
			j.NoteRequeued(name)
		case !child.Finished:
			j.Reopen(entry, child.Execution)
			s.Tx.RewriteExecution(child.Key, child.Execution)
		case child.Execution.GetState() == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
			j.Reopen(entry, child.Execution)
			finished = append(finished, child.Execution)
		}
	}
	s.Tx.Searched += leases.Spent
	j.Save()
	for _, child := range finished {
		s.Journals.ReportToParent(child)
	}
	return len(names)
}
