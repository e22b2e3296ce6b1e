package fsm

import "slices"

// This part of the model has the children that are requeued.

// noteEntries keeps what a journal remembers of entries that a requeue may forget.
func (j *modelJournal) noteEntries() {
	for _, x := range j.entries {
		j.exists = true
		if x.kind == entryRun || x.kind == entryChild {
			j.lastEffect = max(j.lastEffect, x.createOrder)
		}
	}
}

// revocableFailure returns the entry of a child whose failure can be undone, or nil.
func (m *modelTest) revocableFailure(child *modelJob) *modelEntry {
	parent := child.parent
	j := m.journalOf(parent)
	i := slices.IndexFunc(j.entries, func(x *modelEntry) bool { return x.child == child && x.state == "failed" })
	if i < 0 || parent.hasEnded() || parent.cleanup != nil || j.lastEffect > j.entries[i].finishOrder {
		return nil
	}
	return j.entries[i]
}

// rejoinRelatives links the execution e, which has been requeued, to its children and its parent again.
func (m *modelTest) rejoinRelatives(e *modelExecution) {
	j := m.journalOf(e)
	j.requeued = slices.DeleteFunc(j.requeued, func(child *modelJob) bool {
		x, run := m.revocableFailure(child), m.execution(child.ownExecution())
		if x == nil || child.state == "deleted" || run.state == "leased" {
			return x == nil || child.state == "deleted"
		}
		if run.isLive() || run.state == "succeeded" {
			x.state, child.hasReported = "pending", false
		}
		return true
	})
	child := e.job
	if child.parent == nil || !child.hasReported || m.revocableFailure(child) == nil {
		return
	}
	if parent := child.parent; parent.state == "leased" {
		if j = m.journalOf(parent); !slices.Contains(j.requeued, child) {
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
