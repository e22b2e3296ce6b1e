package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestModelOfWorkflows is TestModel with sequences, workflows and start deadlines. It issues the same commands, but does more work
// between them, so that runs get far. At the end all work must finish, and retention must remove its rows.
func TestModelOfWorkflows(t *testing.T) {
	isWholeRun := setFlagDefault(t, "rapid.checks", testtier.Size(80, 2000)) && !testing.Short()
	setFlagDefault(t, "rapid.steps", 100)
	reached := map[string]int{}
	testtier.Check(t, func(t *rapid.T) {
		m := newModelTest(t, coverage{})
		m.level, m.hasWorkflows, m.reached = bound.MaxLevel, true, reached
		m.must(raiseTo(m.level))
		t.Repeat(map[string]func(*rapid.T){"step": m.workflowStep, "": m.check})
		m.finish()
	})
	t.Log(reached)
	for _, situation := range []string{
		"follower started", "requeue in position", "requeue at the tail", "dead head outlived its retention", "run redefined",
		"unclaimed run changed", "compensated run refused",
		"run succeeded", "run dead", "run cancelled", "run expired", "lease in a cancelled run", "run timeout", "cleanup",
		"parallelism", "invalid input", "new generation", "success kept by a requeue",
	} {
		if isWholeRun && reached[situation] == 0 {
			t.Errorf("the model never reached %q", situation)
		}
	}
}

func (m *modelTest) workflowStep(t *rapid.T) {
	var choices []func()
	add := func(weight int, actions ...func()) { choices = append(choices, slices.Repeat(actions, weight)...) }
	add(1, m.correctWorkflow)
	add(20, func() { m.step(t) })
	add(14, m.onExecution(m.work(storagev1.Outcome_OUTCOME_SUCCEEDED), "ready", "leased"))
	add(4, m.onExecution(m.work(storagev1.Outcome_OUTCOME_FAILED_FINAL), "ready", "leased"))
	add(2, m.onExecution(m.repairDeadLetter, "dead"))
	add(2, m.createInSequence, m.createWorkflow, m.advance, m.onExecution(m.requeue, "dead"))
	add(1, m.onExecution(m.cancel, "running", "blocked", "ready"), m.onExecution(m.cancelWithoutCleanup, "running"))
	choose(m, choices...)()
}

func (m *modelTest) createWorkflow() {
	j := m.drawJob(fmt.Sprint("{w}", m.next()), true)
	j.at, j.steps, j.startDeadline = m.now, m.drawSteps(), m.drawStartDeadline()
	j.runTimeout = choose[int64](m, 0, 0, 5000, 30_000)
	m.createJob(j)
}

// work returns an action that leases an execution if necessary, and reports an outcome.
func (m *modelTest) work(outcome storagev1.Outcome) func(*modelExecution) {
	return func(e *modelExecution) {
		if e.state == "ready" {
			m.claimAtMost(1, []*modelExecution{e})
			m.check(m.t)
		}
		if e.state == "leased" {
			m.report(e, &storagev1.Completion{ExecutionId: e.id.String(), Fencing: e.lease.fencing, Outcome: outcome})
		}
	}
}

// drawStartDeadline returns 0 or a duration. It never ends on a whole second, where the order of timers would matter.
func (m *modelTest) drawStartDeadline() int64 { return choose[int64](m, 0, 0, 0, 0, 10_500, 40_500) }

// isLateAt reports whether e has missed its start deadline at a time. A run that is being cancelled has none.
func (e *modelExecution) isLateAt(ms int64) bool {
	return e.isLive() && !e.cancel && !e.hasStarted && e.startDeadline > 0 && ms > e.id.NominalMS+e.startDeadline
}

// expireIfLate ends an execution that has missed its start deadline. A step has that of its run.
func (m *modelTest) expireIfLate(e *modelExecution) bool {
	if e.state == "ready" && m.isOverdue(e) {
		m.reached["cleanup overdue"]++
		e.state = "cancelled"
		return true
	}
	e = cmp.Or(e.run, e)
	if e.isLateAt(m.now) {
		e.state = "expired"
	}
	return e.state == "expired"
}

// followEarlyExpiries lets the end of a pause expire late executions before their timers fire. It does so for those that the
// pause has moved to held rows, which the model does not track.
func (m *modelTest) followEarlyExpiries() {
	for _, e := range m.executions {
		if e.isLateAt(m.now) && state(m.find(e).State) == "expired" {
			e.state = "expired"
		}
	}
}

// finish lets every retention pass while work is unfinished, completes that work, and lets them pass again.
func (m *modelTest) finish() {
	for _, j := range m.existingJobs() {
		if !j.oneShot || j.triggered { // the model has no retention for these
			m.delete(j)
		} else if j.state == "paused" {
			m.resume(j)
		}
		m.check(m.t)
	}
	m.passRetention()
	for _, e := range m.executionsIn("dead") {
		m.reached["dead head outlived its retention"]++
		m.requeue(e)
		m.check(m.t)
	}
	for m.advance(); ; {
		m.check(m.t)
		if live := m.executionsIn("ready", "leased"); len(live) > 0 {
			m.work(storagev1.Outcome_OUTCOME_SUCCEEDED)(live[0])
		} else if retrying := m.executionsIn("retrying"); len(retrying) > 0 {
			m.retryNow(retrying[0])
		} else if dead := m.executionsIn("dead"); len(dead) > 0 {
			m.purge(dead[0])
		} else {
			break
		}
	}
	m.passRetention()
	requireNoJournalRows(m.t, m.s)
	for _, key := range m.s.keys {
		if slices.Contains([]byte{keys.KindSequence, keys.KindRun, keys.KindStep, keys.KindHeld, keys.KindBlob}, key[0]) {
			m.t.Fatalf("the row %q has outlived all work", key)
		}
	}
}

// passRetention removes the executions that have ended, except dead letters with a position and the steps of the runs that remain.
// From SafeDefaultsLevel, dead letters do not expire, so it purges them.
func (m *modelTest) passRetention() {
	for _, e := range m.executionsIn("dead") {
		if m.level >= bound.SafeDefaultsLevel && e.state == "dead" && !e.holdsPosition() {
			m.purge(e)
		}
	}
	for range 3 { // executions, their jobs, and tombstones
		m.now += 2 * bound.DefaultDeadRetentionMS
		for limit := uint32(1); rows.HousekeepDue(m.s, m.now, 0); limit++ {
			if limit > bound.MaxBatch {
				m.t.Fatalf("housekeeping does not end")
			}
			m.must(&storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: limit}})
		}
	}
	for _, e := range m.executions {
		if e.run == nil && !e.isLive() && !e.holdsPosition() {
			e.state = "purged"
		}
	}
	remaining := m.executionsIn(storedStates...)
	for id, j := range m.jobs {
		if j.state == "deleted" || !j.waiting && !slices.ContainsFunc(remaining, func(e *modelExecution) bool { return e.job == j && e.run == nil }) {
			delete(m.jobs, id)
		}
	}
	m.check(m.t)
}
