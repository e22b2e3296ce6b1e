package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A requeued child reports to its parent again, so that requeueing both repairs a failure without doing the child's work twice. The
// parent's entry becomes pending again, unless the parent has recorded an effect since the failure, which may have compensated for it.
// A parent that is running may be doing that right now, so its entry is left until its own next requeue.

// RejoinParent links the child e, which is being requeued, to its parent again if it can. The caller stores e.
func (s *Starter) RejoinParent(e *storagev1.Execution) {
	if !e.Parent.GetReported() || s.Tx.Meta.Level < bound.RelativesLevel {
		return
	}
	id, index := rows.ParentJournal(e.Parent)
	j := s.Executions.Journals.At(index)
	if j == nil {
		return
	}
	entry := j.RevocableFailure(e.Parent.Name)
	if entry == nil || entry.ChildJobId != e.JobId {
		return
	}
	parent, key := search.NewFinder(s.Tx, 0).Unleased(&id)
	if parent == nil {
		j.NoteRequeued(entry.Name)
	} else {
		j.Reopen(entry, e)
	}
	j.Save()
	if parent.GetSuspension() != nil { // what it waits for may depend on the failure
		s.Resume(key, parent)
	}
}

// RejoinChildren gives the parent e, which is being requeued, the children that were requeued while it was running. It returns how many
// it has examined. Those that are leased now are left for its next requeue.
func (s *Store) RejoinChildren(e *storagev1.Execution) int {
	j := s.Journals.Of(e)
	if j == nil || len(j.RequeuedChildren) == 0 {
		return 0
	}
	names := j.RequeuedChildren
	j.RequeuedChildren = nil
	var finished []*storagev1.Execution
	for _, name := range names {
		entry := j.RevocableFailure(name)
		job := s.Status.Job(e.Tenant, entry.GetChildJobId())
		if entry == nil || job.GetParent() == nil || job.State == storagev1.JobState_JOB_STATE_DELETED {
			continue
		}
		switch child := search.LocateOneShot(s.Tx, e.Tenant, entry.ChildJobId, job); {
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
	j.Save()
	for _, child := range finished {
		s.Journals.ReportToParent(child)
	}
	return len(names)
}
