package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestModelOfDurableSteps is TestModel with mostly durable steps, and with children. It leaves out the tasks and restores that end
// parents and children in an unspecified order; TestDurableStepsInRandomLogs has those.
func TestModelOfDurableSteps(t *testing.T) {
	isWholeRun := setFlagDefault(t, "rapid.checks", testtier.Size(50, 2000)) && !testing.Short()
	setFlagDefault(t, "rapid.steps", 100)
	reached := map[string]int{}
	testtier.Check(t, func(t *rapid.T) {
		m := newModelTest(t, coverage{})
		m.level, m.hasChildren, m.reached = bound.MaxLevel, true, reached
		m.must(raiseTo(m.level))
		t.Repeat(map[string]func(*rapid.T){"step": m.durableStep, "": m.check})
		for _, e := range m.executionsIn("dead") { // the model does not know when their expiry would cancel their children
			m.purge(e)
			m.check(t)
		}
		m.finish()
	})
	t.Log(reached)
	for _, situation := range []string{
		"early signal", "repeated signal", "conflicting signal", "late signal", "resumed by a signal", "resumed by a child",
		"suspended", "gathering", "wait already over", "replay done", "replay timed_out",
		"call pending", "call failed", "call done", "finished together", "rival finished", "failed step forgotten",
		"child done", "child failed", "child cancelled", "orphan", "forgotten", "child rejoined",
		"child outlived its parent", "child lost a race", "child rejoined a suspended parent",
		"cleanup of leased", "cleanup of retrying", "cleanup retried", "cleanup overdue", "cleanup skipped", "interruption",
	} {
		if isWholeRun && reached[situation] == 0 {
			t.Errorf("the model never reached %q", situation)
		}
	}
}

func (m *modelTest) durableStep(*rapid.T) {
	var choices []func()
	add := func(weight int, actions ...func()) { choices = append(choices, slices.Repeat(actions, weight)...) }
	add(20, m.onExecution(m.runHandler, "ready", "leased"))
	add(8, m.advance, m.onExecution(m.signal, "retrying", "leased"))
	add(6, m.onExecution(m.failStep, "leased"), m.onExecution(m.finishEnded, "leased"), m.onExecution(m.race, "leased"))
	add(4, m.create, m.claim, m.onExecution(m.complete, "leased"), m.onExecution(m.forget, "dead"),
		m.onExecution(m.work(storagev1.Outcome_OUTCOME_SUCCEEDED), "ready"), m.onExecution(m.work(storagev1.Outcome_OUTCOME_FAILED_FINAL), "ready"))
	add(2, m.onExecution(m.signal, storedStates...), m.onJob(m.signalEarly, "active", "paused"), m.onExecution(m.heartbeat, "leased"),
		m.onExecution(m.cancel, "retrying", "leased"), m.onJob(m.resume, "paused"), m.onExecution(m.record, storedStates...))
	add(1, m.wait, m.leader, m.restart, m.split, m.limit, m.maintain, m.lateReport, m.onJob(m.pause, "active"), m.onJob(m.delete, "active", "paused"),
		m.onJob(m.reschedule, "active", "paused"), m.onExecution(m.retryNow, "retrying"), m.onExecution(m.requeue, "dead"), m.onExecution(m.purge, "dead"))
	add(3, m.onExecution(m.cancel, "retrying", "leased", "ready"), m.onExecution(m.requeue, "dead"))
	add(4, m.failAndRequeueChild)
	add(2, m.onExecution(m.work(storagev1.Outcome_OUTCOME_SUCCEEDED), "leased"))
	add(1, m.onExecution(m.forceCancel, "retrying", "leased"))
	choose(m, choices...)()
}

// entryView is what the model predicts about a journal entry.
type entryView struct {
	kind                       storagev1.JournalKind
	name, state, source, value string
	deadline                   int64
	failures                   uint32
}

func viewOfEntry(e *storagev1.JournalEntry) entryView {
	return entryView{e.Kind, e.Name, entryStateName(e), cmp.Or(e.ReceivedSignal, e.FinishedChild), string(e.Value), e.DeadlineMs, e.Failures}
}

type modelEntry struct {
	entryView
	// signals and children are the sources of a wait. It has at most one child, since those that end together have no specified order.
	signals, children []string
	child             *modelJob
	finishedAt        int64
	// The orders come from next. Log indexes would tie, because the model predicts some outcomes before it applies their command.
	createOrder, finishOrder uint64
}

func (x *modelEntry) isPending() bool { return x.state == "pending" }

type modelJournal struct {
	entries []*modelEntry
	// isLost means that it was deleted with its tenant.
	isLost bool
	// failedStep is the function that a requeue forgets.
	failedStep *modelEntry
	// rivals are the sleeps and waits that finish before the first of the children in racing.
	rivals []string
	racing []*modelEntry
	// exists is set by the first entry, and lastEffect is the createOrder of the latest function or child.
	exists     bool
	lastEffect uint64
	// requeued has the children that were requeued while the execution was leased, and have yet to rejoin it.
	requeued []*modelJob
}

// journalOf returns the journal of an execution. That of a one-shot job stays the same if the job is rescheduled.
func (m *modelTest) journalOf(e *modelExecution) *modelJournal {
	id := e.id
	if e.job.oneShot && id == e.job.ownExecution() {
		id.NominalMS = 0
	}
	m.journals[id] = cmp.Or(m.journals[id], &modelJournal{})
	return m.journals[id]
}

func (j *modelJournal) find(name string, isSignal bool) *modelEntry {
	for _, x := range j.entries {
		if x.name == name && name != "" && (x.kind == entrySignal) == isSignal {
			return x
		}
	}
	return nil
}

// outcome returns what a handler would get for an entry at a time.
func (j *modelJournal) outcome(x *modelEntry, now int64) entryView {
	sources := slices.DeleteFunc(slices.Clone(j.entries), func(s *modelEntry) bool {
		isNamed := s.kind == entrySignal && slices.Contains(x.signals, s.name) || s.kind == entryChild && slices.Contains(x.children, s.name)
		return !isNamed || s.isPending() || s.finishOrder > x.createOrder && x.deadline != 0 && s.finishedAt >= x.deadline
	})
	v := x.entryView
	switch {
	case !x.isPending(), x.kind == entryRun:
	case len(sources) > 0:
		first := slices.MinFunc(sources, func(a, b *modelEntry) int { return cmp.Compare(a.finishOrder, b.finishOrder) })
		if v.state, v.source = "done", first.name; first.kind == entrySignal {
			v.value = first.value
		}
	case x.deadline == 0 || now < x.deadline:
	case x.kind == entrySleep:
		v.state = "done"
	default:
		v.state = "timed_out"
	}
	return v
}

// runHandler leases an execution if necessary, makes a few durable calls, and usually waits for some entries.
func (m *modelTest) runHandler(e *modelExecution) {
	if e.state == "ready" {
		m.claimAtMost(1, []*modelExecution{e})
		m.check(m.t)
	}
	if e.state != "leased" {
		return
	}
	if e.cleanup != nil {
		m.interrupt(e)
	}
	for range 1 + m.intN(3) {
		m.record(e)
	}
	c := &storagev1.Completion{ExecutionId: e.id.String(), Fencing: e.lease.fencing, Outcome: storagev1.Outcome_OUTCOME_SNOOZED, AwaitsAll: m.oneIn(2)}
	for _, x := range m.journalOf(e).entries {
		if x.kind != entrySignal && x.kind != entryCancellation && x.isPending() != m.oneIn(6) {
			c.Awaits = append(c.Awaits, x.name)
		}
	}
	if len(c.Awaits) > 0 && !m.oneIn(4) {
		m.report(e, c)
	}
}

func (m *modelTest) drawWrite(j *modelJournal) *storagev1.JournalWrite {
	wait := durableWait("approved", choose[int64](m, 0, 5000, 30_000), "rejected")
	if j.find("a", false) != nil {
		wait.Children = []string{"a"}
	}
	writes := []*storagev1.JournalWrite{durableRun("charge", fmt.Sprint(m.next())), durableSleep("settle", choose[int64](m, 0, 10_000, 60_000)), wait, wait}
	if m.hasChildren {
		writes = append(writes, durableChild("a"), durableChild("b"))
	}
	if m.level >= bound.StepOutcomeLevel {
		writes = append(writes, m.drawCall(j))
	}
	return choose(m, writes...)
}

// record sends a write under e's latest lease, which may have ended. Progress restarts the retry policy.
func (m *modelTest) record(e *modelExecution) {
	if e.lease == nil {
		return
	}
	m.recordWrite(e, m.drawWrite(m.journalOf(e)))
}

func (m *modelTest) recordWrite(e *modelExecution, w *storagev1.JournalWrite) {
	j := m.journalOf(e)
	w.ExecutionId, w.Fencing = e.id.String(), e.lease.fencing
	cmd := &storagev1.Command{JournalWrites: &storagev1.JournalWrites{Items: []*storagev1.JournalWrite{w}}}
	switch x := j.find(w.Name, false); {
	case e.state != "leased", j.isLost:
		m.expect(result.FailedPrecondition, cmd)
		return
	case w.Kind == entryChild && e.job.depth() == bound.MaxChildDepth:
		m.expect(result.InvalidArgument, cmd)
		return
	case x == nil && w.Failure != nil, x != nil && x.isFurtherCall(w):
		m.recordCall(j, x, cmd)
	case x == nil:
		m.addEntry(e, cmd)
	default:
		want := j.outcome(x, m.now)
		if expectEqual(m, "repeated entry", viewOfEntry(m.must(cmd).Items[0].Entry), want); want == x.entryView {
			return
		}
		x.entryView = want
		m.reached["replay "+x.state]++
	}
	m.noteProgress(e)
}

func (m *modelTest) noteProgress(e *modelExecution) {
	e.base, e.firstStart, e.lost, m.journalOf(e).failedStep = e.attempt-1, m.now, 0, nil
}

func (m *modelTest) addEntry(e *modelExecution, cmd *storagev1.Command) {
	j, w := m.journalOf(e), cmd.JournalWrites.Items[0]
	x := &modelEntry{entryView: entryView{kind: w.Kind, name: w.Name, state: "pending"}, signals: w.Signals, children: w.Children, createOrder: m.next()}
	switch {
	case w.HasDelay:
		x.deadline = m.now + w.DelayMs
	case w.Kind == entryRun:
		x.state = "done"
	case w.Kind == entryChild:
		x.child = m.drawJob("", true)
		x.child.parent, x.child.catchUp = e, storagev1.CatchUp_CATCH_UP_ALL
		x.child.cleanupTimeout, x.child.startOrder = 0, x.createOrder
		w.Child = x.child.definition()
	}
	j.contest(x)
	x.entryView, j.entries = j.outcome(x, m.now), append(j.entries, x)
	got := m.must(cmd).Items[0].Entry
	if expectEqual(m, "new entry", viewOfEntry(got), x.entryView); w.Kind == entryRun {
		x.value = string(w.Value) // it is not sent back
	} else if x.child != nil {
		x.child.id = got.ChildJobId
		expectEqual(m, "earlier job with the child's id", m.jobs[x.child.id], nil)
		m.register(x.child)
	}
}

func (j *modelJob) depth() int {
	if j.parent == nil {
		return 0
	}
	return j.parent.job.depth() + 1
}

// suspend applies a report that awaits entries.
func (m *modelTest) suspend(e *modelExecution, c *storagev1.Completion) {
	e.state, e.readyAt, e.base, e.firstStart = "retrying", m.now+100*365*bound.DayMS, e.attempt, 0
	j := m.journalOf(e)
	if m.rejoinAfterAttempt(e) {
		e.state = "ready"
		return
	}
	var pending []*modelEntry
	for _, name := range c.Awaits {
		if x := j.find(name, false); x.isPending() {
			pending, e.readyAt = append(pending, x), min(e.readyAt, cmp.Or(x.deadline, e.readyAt))
		}
	}
	e.awaited, e.awaitsAll = pending, c.AwaitsAll && !slices.ContainsFunc(pending, func(x *modelEntry) bool { return x.child == nil })
	canFinish := func(x *modelEntry) bool {
		return j.outcome(x, m.now) != x.entryView || x.kind == entryRun && x.deadline <= m.now
	}
	switch {
	case len(pending) == 0, !e.awaitsAll && len(pending) < len(c.Awaits), slices.ContainsFunc(pending, canFinish):
		e.state = "ready"
		m.reached["wait already over"]++
		return
	case e.awaitsAll && len(pending) > 1:
		m.reached["gathering"]++
	default:
		m.reached["suspended"]++
	}
	m.noteRivals(j, pending)
	if !e.awaitsAll {
		j.contest(pending...)
	}
}

func (e *modelExecution) isSuspended() bool { return e.state == "retrying" && len(e.awaited) > 0 }

func (m *modelTest) signalEarly(j *modelJob) {
	if j.waiting {
		m.reached["early signal"]++
		m.signal(&modelExecution{modelSettings: j.modelSettings, id: j.ownExecution(), job: j, state: "ready"})
	}
}

func (m *modelTest) signal(e *modelExecution) {
	j, name, payload := m.journalOf(e), choose(m, "approved", "rejected", "other"), choose(m, "", "yes")
	cmd := hintedSignal(m.s, e.id.String(), name, payload)
	switch first := j.find(name, true); {
	case first != nil && first.value == payload:
		m.reached["repeated signal"]++
		expectEqual(m, "time of the signal", m.must(cmd).Items[0].CreatedMS, first.finishedAt)
	case first != nil:
		m.reached["conflicting signal"]++
		m.expect(result.AlreadyExists, cmd)
	case e.hasEnded(), e.job.state == "deleted", len(e.steps) > 0:
		m.reached["late signal"]++
		m.expect(result.FailedPrecondition, cmd)
	default:
		m.must(cmd)
		v := entryView{kind: entrySignal, name: name, state: "done", value: payload}
		j.entries = append(j.entries, &modelEntry{entryView: v, finishedAt: m.now, finishOrder: m.next()})
		if e.isSuspended() && slices.ContainsFunc(e.awaited, func(x *modelEntry) bool { return slices.Contains(x.signals, name) }) {
			m.reached["resumed by a signal"]++
			e.state = "ready"
		}
	}
}

// passOnSignals copies the signals of e to the job with which a debounce has replaced it.
func (m *modelTest) passOnSignals(e *modelExecution, successor *modelJob) {
	if m.level < bound.RelativesLevel || len(successor.steps) > 0 {
		return
	}
	j := m.journalOf(&modelExecution{id: successor.ownExecution(), job: successor})
	for _, signal := range m.journalOf(e).entries { // e has not started, so it has no other entries
		j.entries = append(j.entries, &modelEntry{entryView: signal.entryView, finishedAt: m.now, finishOrder: m.next()})
	}
}

// forget requeues a dead letter without one of its entries, and without the signal that this has received.
func (m *modelTest) forget(e *modelExecution) {
	j := m.journalOf(e)
	if len(j.entries) == 0 {
		return
	}
	order := &storagev1.DeadLetterOrder{Forget: []string{choose(m, j.entries...).name}}
	x := j.find(order.Forget[0], false)
	ok := x != nil && (x.child == nil || !x.isPending()) && m.requeuedWith(e, order)
	m.expect(okIf(ok), requeueWith(e.id.String(), order))
}

func (m *modelTest) forgetEntries(e *modelExecution, names []string) {
	j := m.journalOf(e)
	for _, name := range names {
		m.reached["forgotten"]++
		x := j.find(name, false)
		signal := j.find(x.source, true)
		j.entries = slices.DeleteFunc(j.entries, func(other *modelEntry) bool { return other == x || other == signal })
	}
}

// hasEnded reports whether e is neither live nor waiting for a requeue.
func (e *modelExecution) hasEnded() bool {
	return !e.isLive() && e.state != "dead" && e.state != "failed"
}

// isOrphan reports whether j is an unfinished child that has lost a race, or whose parent was stopped.
func (j *modelJob) isOrphan() bool {
	if j.parent == nil || j.hasReported {
		return false
	}
	return j.parent.hasEnded() && (!j.parent.hasFinished || j.isContested) || j.parent.hasCancelledChild(j)
}

func (m *modelTest) pendingChildren() []*modelJob {
	children := m.jobsIn("active", "paused", "exhausted", "deleted")
	for _, e := range m.executions {
		if j := e.job; m.jobs[j.id] != j && !slices.Contains(children, j) {
			children = append(children, j) // a lease can outlast the tombstone of its job
		}
	}
	return slices.DeleteFunc(children, func(j *modelJob) bool { return j.parent == nil || j.hasReported })
}

// settleChildren cancels the orphans that are not leased, and passes outcomes to parents. It reports whether any child has ended.
func (m *modelTest) settleChildren() (hasEnded bool) {
	for _, child := range m.pendingChildren() {
		e := m.execution(child.ownExecution())
		if child.isOrphan() && (e == nil || e.state != "leased") {
			if m.reached["orphan"]++; e == nil {
				e = m.endWait(child)
			}
			e.stop()
		}
		if e != nil && !e.isLive() {
			m.noteEndOfChild(child)
			child.hasReported, hasEnded = true, true
			m.reportToParent(e)
		}
	}
	return hasEnded
}

func (m *modelTest) reportToParent(e *modelExecution) {
	parent := e.job.parent
	entries := m.journalOf(parent).entries
	x := entries[slices.IndexFunc(entries, func(x *modelEntry) bool { return x.child == e.job })]
	m.finishRivals(parent, x)
	x.state = cmp.Or(map[string]string{"succeeded": "done", "cancelled": "cancelled"}[e.state], "failed")
	x.value, x.finishedAt, x.finishOrder = e.result, m.now, m.next()
	m.reached["child "+x.state]++
	isAwaited := slices.ContainsFunc(parent.awaited, func(other *modelEntry) bool { return other == x || slices.Contains(other.children, x.name) })
	if parent.isSuspended() && isAwaited && (!parent.awaitsAll || !slices.ContainsFunc(parent.awaited, (*modelEntry).isPending)) {
		m.reached["resumed by a child"]++
		parent.state = "ready"
	}
}

func (m *modelTest) checkJournals() {
	suspended := 0
	for _, e := range m.executionsIn(storedStates...) {
		if e.isSuspended() {
			suspended++
		}
		m.journalOf(e).noteEntries()
		if want := m.journalOf(e).entries; len(want) > 0 {
			got := query.ReadJournal(m.s, m.find(e))
			expectEqual(m, "entries of "+e.id.JobID, len(got), len(want))
			for i, x := range want {
				if !m.journalOf(e).mayHaveFinished(e, x) {
					expectEqual(m, "entry of "+e.id.JobID, viewOfEntry(got[i]), x.entryView)
				}
			}
		}
	}
	expectEqual(m, "suspended executions", int(m.m.Meta().Suspended), suspended)
}
