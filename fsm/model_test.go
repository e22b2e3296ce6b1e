package fsm

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestModel compares the state machine with a model that knows nothing of keys, rows or timers. The model predicts the result of
// each random command, and afterwards every job and execution must be in the same state in both. Most runs start at MaxLevel, and
// the others are raised on the way. A failure prints the -rapid.seed flag that repeats it.
func TestModel(t *testing.T) {
	isWholeRun := setFlagDefault(t, "rapid.checks", testtier.Size(150, 2000)) && !testing.Short()
	setFlagDefault(t, "rapid.steps", 120)
	used := coverage{}
	testtier.Check(t, func(t *rapid.T) {
		m := newModelTest(t, used)
		t.Repeat(map[string]func(*rapid.T){"step": m.step, "": m.check})
	})
	if isWholeRun {
		used.requireCommands(t, bound.MaxLevel)
		used.requireValues(t, storagev1.TaskKind(0), storagev1.ReleaseMode(0))
	}
}

// setFlagDefault sets a flag for the duration of a test. It reports false, and does nothing, if the flag was given.
func setFlagDefault(t *testing.T, name string, value int) bool {
	f := flag.Lookup(name)
	if f.Value.String() != f.DefValue {
		return false
	}
	set := func(value string) {
		if err := f.Value.Set(value); err != nil {
			t.Fatal(err)
		}
	}
	set(fmt.Sprint(value))
	t.Cleanup(func() { set(f.DefValue) })
	return true
}

// modelTest is a shard and the model of it. All jobs belong to the tenant "t" and the queue "q", and times are whole seconds.
type modelTest struct {
	t *rapid.T
	s *memState
	m *Machine
	// index is that of the last entry, and checked that of the last comparison.
	index, checked uint64
	term           uint64
	effects        result.Effects
	events         *replay
	used           coverage
	copier         copier
	// n makes requests, payloads and versions of settings unique.
	n uint64

	shard, level         uint32
	quarantined          bool
	splitting            *storagev1.Split
	now, leaderSince     int64
	incarnation, fencing uint64
	jobs                 map[string]*modelJob
	// executions and leases are in order of creation, and include those that have ended.
	executions []*modelExecution
	leases     []*modelLease
	// keys holds the newest job of each unique or debounce key, and revived the one that was requeued last.
	keys, revived map[string]*modelJob
	// repeats send an earlier request again, and check that it gets its first result.
	repeats      []func()
	queueTimeout int64
	// queueAttempts is the limit in the queue's retry policy, or 0 if it has none.
	queueAttempts uint32
	timeouts      uint64
	metered       bool
	audit         map[byte]modelAudit

	// hasWorkflows lets jobs have steps, and reached counts the situations that a test requires.
	hasWorkflows bool
	reached      map[string]int
	sequences    [3]modelSequence
	// requeueing has the incarnations of the jobs in sequences that a running task requeues.
	requeueing map[*modelJob]uint64

	// hasChildren lets handlers start children.
	hasChildren bool
	journals    map[keys.Identity]*modelJournal
}

func newModelTest(t *rapid.T, used coverage) *modelTest {
	s := newMemState()
	m := &modelTest{
		t: t, s: s, m: Open(1, s), events: newReplay(), used: used, shard: 1, level: bound.MaxLevel, now: epochMS,
		jobs: map[string]*modelJob{}, keys: map[string]*modelJob{}, revived: map[string]*modelJob{}, audit: map[byte]modelAudit{},
		journals: map[keys.Identity]*modelJournal{}, reached: map[string]int{},
	}
	if m.oneIn(4) {
		m.level = 1 + uint32(m.intN(bound.MaxLevel-1))
	}
	m.leader()
	m.must(raiseTo(m.level))
	return m
}

// step runs one of the actions that the shard's level allows, chosen by weight.
func (m *modelTest) step(*rapid.T) {
	var choices []func()
	add := func(weight int, actions ...func()) { choices = append(choices, slices.Repeat(actions, weight)...) }
	add(16, m.advance)
	add(10, m.claim, m.onExecution(m.complete, "leased"))
	add(6, m.create, m.onExecution(m.heartbeat, "leased"))
	add(3, m.wait, m.leader, m.lateReport, m.onJob(m.resume, "paused"), m.onJob(m.trigger, "active", "paused"),
		m.onJob(m.redefine, "active", "paused"), m.onExecution(m.requeue, "dead"))
	add(2, m.restart, m.repeat, m.onJob(m.pause, "active"), m.onJob(m.reschedule, "active", "paused"),
		m.onJob(m.delete, "active", "paused", "exhausted"), m.onExecution(m.cancel, storedStates...))
	add(1, m.onExecution(m.purge, "dead"), m.onJob(m.backfill, "active", "paused"), m.deadLetterTask, m.pauseBySettings, m.limit,
		m.maintain, m.changeTenant, m.exactKeys)
	if m.level < bound.MaxLevel {
		add(3, m.raiseLevel)
	}
	if m.level >= bound.JobFeaturesLevel {
		add(8, m.createKeyed)
		add(2, m.onExecution(m.retryNow, "retrying"), m.filterTask, m.putAudit, m.repair)
		add(1, m.onExecution(m.retryNow, storedStates...), m.setQueueTimeout)
	}
	if m.level >= bound.SelectionLevel {
		add(2, m.retryTask)
	}
	if m.level >= bound.SplitLevel {
		add(2, m.split)
	}
	if m.level >= bound.QueueRetryLevel {
		add(3, m.setQueueRetry)
	}
	if m.level >= bound.RedefineLevel {
		add(2, m.onExecution(m.repairDeadLetter, "dead"))
	}
	if m.level >= bound.UndeleteLevel {
		add(2, m.onJob(m.deleteAndUndelete, "active", "paused", "exhausted"))
	}
	if m.level >= bound.ForgetSettingsLevel {
		add(1, m.forgetSettings)
	}
	if m.level >= bound.FiguresLevel {
		add(2, m.putFigures)
	}
	if m.level >= bound.UnstartedLevel {
		add(2, m.onJob(m.moveAndReturn, "active", "paused"))
	}
	if m.level >= bound.JournalLevel {
		add(3, m.onExecution(m.runHandler, "ready", "leased"))
		add(1, m.onExecution(m.signal, storedStates...), m.onExecution(m.signal, "retrying"), m.onJob(m.signalEarly, "active", "paused"),
			m.onExecution(m.forget, "dead"))
	}
	add(1, m.restore)
	choose(m, choices...)()
}

// evenBits generates uniform numbers. Rapid's own integers favour small values, which would defeat the weights.
var evenBits = rapid.Custom(func(t *rapid.T) (n int) {
	for range 10 {
		if n *= 2; rapid.Bool().Draw(t, "bit") {
			n++
		}
	}
	return n
})

func (m *modelTest) intN(n int) int { return evenBits.Draw(m.t, "choice") * n >> 10 }

func (m *modelTest) oneIn(n int) bool { return m.intN(n) == n-1 }

func choose[T any](m *modelTest, choices ...T) T { return choices[m.intN(len(choices))] }

func (m *modelTest) next() uint64 {
	m.n++
	return m.n
}

// onJob returns an action on a random job in one of the states, if there is any.
func (m *modelTest) onJob(action func(*modelJob), states ...string) func() {
	return func() {
		if jobs := m.jobsIn(states...); len(jobs) > 0 {
			action(choose(m, jobs...))
		}
	}
}

// onExecution is onJob for executions.
func (m *modelTest) onExecution(action func(*modelExecution), states ...string) func() {
	return func() {
		if executions := m.executionsIn(states...); len(executions) > 0 {
			action(choose(m, executions...))
		}
	}
}

func (m *modelTest) apply(c *storagev1.Command) result.Result {
	m.t.Logf("at %s: %v", show(m.now), c)
	m.index++
	var results []result.Result
	timers := readTimerMirror(m.s)
	results, m.effects = m.m.Apply(m.copier.mirror(m.s), m.index, &storagev1.Entry{Term: m.term, StampMs: m.now, Commands: []*storagev1.Command{c}})
	timers.follow(m.t, m.s, []*storagev1.Command{c}, m.effects.TimerChanges)
	m.copier.step(m.t, m.s, 5)
	m.events.follow(m.t, m.s)
	if m.level == bound.MaxLevel {
		m.used.add(c, &results[0])
	}
	return results[0]
}

// expect applies a command, which or whose first item must get the code.
func (m *modelTest) expect(want result.Code, c *storagev1.Command) result.Result {
	m.t.Helper()
	r := m.apply(c)
	got := r.Refusal
	if got == nil && len(r.Items) > 0 {
		got = r.Items[0].Refusal
	}
	if codeOf(got) != want {
		m.t.Fatalf("%v: refusal %+v, want %s", c, got, cmp.Or(codes[want], "none"))
	}
	return r
}

func (m *modelTest) must(c *storagev1.Command) result.Result {
	m.t.Helper()
	return m.expect(result.OK, c)
}

// okIf returns the code of a command with a precondition.
func okIf(precondition bool) result.Code {
	if precondition {
		return result.OK
	}
	return result.FailedPrecondition
}

func (m *modelTest) repeat() {
	if len(m.repeats) > 0 {
		choose(m, m.repeats...)()
	}
}

func expectEqual[T comparable](m *modelTest, what string, got, want T) {
	if got != want {
		m.t.Helper()
		m.t.Fatalf("%s: got %+v, but the model has %+v", what, got, want)
	}
}
