package fsm

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This part of the model has the failures of functions, and the order in which sleeps and waits finish.

// drawCall returns an outcome of the function "ship": its result, its next failure, or a repetition of its last one.
func (m *modelTest) drawCall(j *modelJournal) *storagev1.JournalWrite {
	var failures uint32
	if x := j.find("ship", false); x != nil {
		failures = x.failures
	}
	return choose(m,
		durableRun("ship", "sent"), durableFailure("ship", failures+1, m.oneIn(4)), durableFailure("ship", max(failures, 1), false),
		caughtFailure("ship", failures+1))
}

func (x *modelEntry) isFurtherCall(w *storagev1.JournalWrite) bool {
	return x.kind == entryRun && x.isPending() && (w.Failure == nil || w.Failure.Attempt > x.failures)
}

// recordCall applies a function's first failure, for which x is nil, or the outcome of a later call.
func (m *modelTest) recordCall(j *modelJournal, x *modelEntry, cmd *storagev1.Command) {
	w := cmd.JournalWrites.Items[0]
	if x == nil {
		x = &modelEntry{entryView: entryView{kind: entryRun, name: w.Name}, createOrder: m.next()}
		j.entries = append(j.entries, x)
	}
	x.state, x.deadline = "done", 0
	if f := w.Failure; f != nil {
		x.state, x.failures = "failed", f.Attempt
		if !f.NonRetryable && f.Attempt < 3 {
			x.state, x.deadline = "pending", m.now+[]int64{5000, 8000}[f.Attempt-1]
		}
	}
	expectEqual(m, "entry after a call", viewOfEntry(m.must(cmd).Items[0].Entry), x.entryView)
	x.value = string(w.Value) // it is not sent back
	m.reached["call "+x.state]++
}

// failStep calls the function "ship" twice, and blames it for the end of the attempt whatever its outcome is.
func (m *modelTest) failStep(e *modelExecution) {
	m.recordWrite(e, durableFailure("ship", 1, m.oneIn(2)))
	m.recordWrite(e, m.drawCall(m.journalOf(e)))
	outcome := choose(m, storagev1.Outcome_OUTCOME_FAILED_FINAL, storagev1.Outcome_OUTCOME_FAILED)
	m.report(e, &storagev1.Completion{
		ExecutionId: e.id.String(), Fencing: e.lease.fencing, Outcome: outcome, Error: "no truck", FailedStep: "ship",
	})
	m.check(m.t)
	if e.state == "dead" && m.oneIn(2) {
		m.requeue(e)
	}
}

func (m *modelTest) noteFailedStep(e *modelExecution, c *storagev1.Completion) {
	if e.cancel {
		return
	}
	j := m.journalOf(e)
	j.failedStep = j.find(c.FailedStep, false)
	if j.failedStep != nil && j.failedStep.state != "failed" {
		j.failedStep = nil
	}
}

func (m *modelTest) forgetFailedStep(e *modelExecution) {
	if j := m.journalOf(e); j.failedStep != nil {
		j.entries = slices.DeleteFunc(j.entries, func(x *modelEntry) bool { return x == j.failedStep })
		j.failedStep = nil
		m.reached["failed step forgotten"]++
	}
}

// finishInOrder finishes those of the named entries that have ended, and returns their names in the order of their events.
func (m *modelTest) finishInOrder(j *modelJournal, names []string) (finished []string) {
	type event struct {
		name             string
		atMS             int64
		order, createdAs uint64
	}
	var events []event
	for _, x := range j.entries {
		v := j.outcome(x, m.now)
		if x.kind == entrySignal || !slices.Contains(names, x.name) || v == x.entryView {
			continue
		}
		ev := event{name: x.name, atMS: x.deadline, createdAs: x.createOrder}
		if source := j.find(v.source, slices.Contains(x.signals, v.source)); source != nil {
			ev.atMS, ev.order = source.finishedAt, source.finishOrder
		}
		x.entryView, events = v, append(events, ev)
	}
	slices.SortFunc(events, func(a, b event) int {
		return cmp.Or(cmp.Compare(a.atMS, b.atMS), cmp.Compare(a.order, b.order), cmp.Compare(a.createdAs, b.createdAs))
	})
	for _, ev := range events {
		finished = append(finished, ev.name)
	}
	return finished
}

// finishEnded does what AwaitJournal would do for a worker that waits for everything. It may first begin a race and let time pass.
func (m *modelTest) finishEnded(e *modelExecution) {
	j := m.journalOf(e)
	if !m.oneIn(4) && !j.isLost {
		m.recordWrite(e, durableSleep("settle", choose[int64](m, 10, 20)))
		m.recordWrite(e, durableWait("approved", choose[int64](m, 10, 20), "rejected"))
		m.signal(e)
		m.now += 20
	}
	names := []string{"settle", "approved", "ship", "a"}
	w := durableFinish(names...)
	w.ExecutionId, w.Fencing = e.id.String(), e.lease.fencing
	cmd := &storagev1.Command{JournalWrites: &storagev1.JournalWrites{Items: []*storagev1.JournalWrite{w}}}
	if m.expect(okIf(!j.isLost), cmd); j.isLost {
		return
	}
	want := m.finishInOrder(j, names)
	if len(want) == 0 {
		return
	}
	m.noteProgress(e)
	found, _, _ := query.Find(m.s, e.id.String())
	for i, entry := range query.ReadAwaitedEntries(m.s, found, want, m.now).Finished {
		expectEqual(m, "next entry to finish", entry.Name, want[i])
	}
	if len(want) > 1 {
		m.reached["finished together"]++
	}
}

// race suspends an execution on a child and a short sleep, and lets the sleep end. Or it gathers two children.
func (m *modelTest) race(e *modelExecution) {
	other := choose(m, durableSleep("settle", 1), durableSleep("settle", 1), durableChild("a"))
	m.recordWrite(e, durableChild("b"))
	m.recordWrite(e, other)
	if j := m.journalOf(e); j.find("b", false) == nil || j.find(other.Name, false) == nil {
		return
	}
	m.report(e, &storagev1.Completion{
		ExecutionId: e.id.String(), Fencing: e.lease.fencing, Outcome: storagev1.Outcome_OUTCOME_SNOOZED,
		Awaits: []string{"b", other.Name}, AwaitsAll: true,
	})
	m.check(m.t)
	m.now++
}

func (m *modelTest) noteRivals(j *modelJournal, pending []*modelEntry) {
	j.rivals, j.racing = nil, nil
	if m.level < bound.StepOutcomeLevel || !slices.ContainsFunc(pending, func(x *modelEntry) bool { return x.child != nil }) {
		return
	}
	for _, x := range pending {
		j.rivals, j.racing = append(j.rivals, x.name), append(j.racing, x)
		for _, name := range x.children {
			j.racing = append(j.racing, j.find(name, false))
		}
	}
}

// finishRivals is called just before a child's entry finishes.
func (m *modelTest) finishRivals(parent *modelExecution, child *modelEntry) {
	j := m.journalOf(parent)
	if !slices.Contains(j.racing, child) {
		return
	}
	if !parent.hasEnded() {
		m.reached["rival finished"] += len(m.finishInOrder(j, j.rivals))
	}
	j.racing = nil
}

// mayHaveFinished reports whether x is a rival whose outcome the model cannot predict, because a parent and a child that end in one
// log entry have no specified order.
func (j *modelJournal) mayHaveFinished(e *modelExecution, x *modelEntry) bool {
	return e.hasEnded() && (x.kind == entrySleep || x.kind == entryWait) && slices.Contains(j.rivals, x.name)
}
