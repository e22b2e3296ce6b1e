package fsm

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This part of the model has the children that are requeued, or that are unfinished when their parent ends.

// noteEntries keeps what a journal remembers of entries that a requeue may forget.
func (j *modelJournal) noteEntries() {
	for _, x := range j.entries {
		j.exists = true
		if x.kind == entryRun || x.kind == entryChild {
			j.lastEffect = max(j.lastEffect, x.createOrder)
		}
	}
}

// contest marks the pending children that some entries are or name.
func (j *modelJournal) contest(entries ...*modelEntry) {
	for _, x := range j.entries {
		isNamed := func(other *modelEntry) bool { return other == x || slices.Contains(other.children, x.name) }
		if x.child != nil && x.isPending() && slices.ContainsFunc(entries, isNamed) {
			x.child.isContested = true
		}
	}
}

// noteEndOfHandler applies what a report means for e's children. It may add lost ones to the report.
func (m *modelTest) noteEndOfHandler(e *modelExecution, c *storagev1.Completion) {
	if !m.hasChildren || e.cancel {
		return
	}
	switch c.Outcome {
	case storagev1.Outcome_OUTCOME_SUCCEEDED:
		e.hasFinished = true
		for _, entry := range query.ReadJournal(m.s, m.find(e)) {
			if entry.Kind == entryChild && m.oneIn(3) {
				c.LostChildren = append(c.LostChildren, entry.Position)
				m.journalOf(e).contest(m.journalOf(e).find(entry.Name, false))
			}
		}
	case storagev1.Outcome_OUTCOME_FAILED_FINAL:
		e.hasFinished = e.cleanup != nil
	}
}

func (m *modelTest) noteEndOfChild(child *modelJob) {
	child.isDetached = child.parent.hasFinished && !child.isOrphan()
	if child.isDetached {
		m.reached["child outlived its parent"]++
	} else if child.parent.hasFinished && child.isContested {
		m.reached["child lost a race"]++
	}
	child.isContested = false
}

// uncompensatedFailure returns the entry of a failed child whose parent has recorded no effect since, or nil.
func (m *modelTest) uncompensatedFailure(child *modelJob) *modelEntry {
	j := m.journalOf(child.parent)
	j.noteEntries()
	i := slices.IndexFunc(j.entries, func(x *modelEntry) bool { return x.child == child && x.state == "failed" })
	if i < 0 || child.parent.cleanup != nil || j.lastEffect > j.entries[i].finishOrder {
		return nil
	}
	return j.entries[i]
}

// revocableFailure returns the entry of a child whose failure can be undone, or nil.
func (m *modelTest) revocableFailure(child *modelJob) *modelEntry {
	if child.parent.hasEnded() {
		return nil
	}
	return m.uncompensatedFailure(child)
}

func (m *modelTest) needsDetach(child *modelJob) bool {
	if child.parent == nil || !child.hasReported || child.isDetached {
		return false
	}
	return child.parent.hasEnded() && !child.parent.hasFinished || m.uncompensatedFailure(child) == nil
}

// rejoinAfterAttempt is rejoinChildren for a parent that its worker has suspended or released. It reports whether there were any.
func (m *modelTest) rejoinAfterAttempt(e *modelExecution) bool {
	if len(m.journalOf(e).requeued) == 0 {
		return false
	}
	m.reached["child rejoined a suspended parent"]++
	m.rejoinChildren(e)
	return true
}

func (m *modelTest) rejoinChildren(e *modelExecution) {
	j := m.journalOf(e)
	for _, child := range j.requeued {
		x, run := m.revocableFailure(child), m.execution(child.ownExecution())
		if x != nil && child.state != "deleted" && (run.isLive() || run.state == "succeeded") {
			x.state, child.hasReported = "pending", false
		}
	}
	j.requeued = nil
}

// rejoinRelatives links the execution e, which has been requeued, to its children and its parent again.
func (m *modelTest) rejoinRelatives(e *modelExecution) {
	m.rejoinChildren(e)
	child := e.job
	if child.parent == nil || !child.hasReported {
		return
	}
	if m.revocableFailure(child) == nil {
		child.isDetached = true
		return
	}
	if parent := child.parent; parent.state == "leased" {
		if j := m.journalOf(parent); !slices.Contains(j.requeued, child) {
			j.requeued = append(j.requeued, child)
		}
	} else {
		m.reached["child rejoined"]++
		m.revocableFailure(child).state, child.hasReported = "pending", false
		if parent.isSuspended() {
			parent.state = "ready"
		}
	}
}

// failAndRequeueChild fails a child while its parent is leased, requeues it, and may then end the parent's attempt.
func (m *modelTest) failAndRequeueChild() {
	children := slices.DeleteFunc(m.executionsIn("ready", "leased"), func(e *modelExecution) bool { return e.job.parent == nil })
	if len(children) == 0 {
		return
	}
	child := choose(m, children...)
	parent := child.job.parent
	if parent.state == "retrying" {
		m.retryNow(parent)
		m.check(m.t)
	}
	if parent.state == "ready" {
		m.claimAtMost(1, []*modelExecution{parent})
		m.check(m.t)
	}
	m.work(storagev1.Outcome_OUTCOME_FAILED_FINAL)(child)
	m.check(m.t)
	if child.state != "dead" {
		return
	}
	m.requeue(child)
	m.check(m.t)
	if parent.state == "leased" && !m.oneIn(3) {
		choose(m, m.runHandler, m.work(storagev1.Outcome_OUTCOME_RELEASED))(parent)
	}
}
