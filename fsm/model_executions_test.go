package fsm

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// storedStates are the states of executions that have a row. The model's only other state is "purged". A step is "failed"
// instead of "dead", because it is not a dead letter.
var storedStates = []string{"ready", "leased", "retrying", "succeeded", "dead", "cancelled", "skipped", "expired", "blocked", "running", "failed"}

type modelExecution struct {
	modelSettings
	id    keys.Identity
	job   *modelJob
	state string
	// attempt - base attempts count towards maxAttempts, and the time since firstStart towards maxElapsed.
	attempt, base uint32
	firstStart    int64
	hasStarted    bool
	wasResumed    bool
	readyAt       int64
	// outdatedSince is when the wait for a newer worker began.
	outdatedSince int64
	// lease is the latest lease.
	lease   *modelLease
	cancel  bool
	cleanup *modelCleanup
	// hasFinished is set once its handler has come to its end, which lets its children outlive it.
	hasFinished bool
	// lost counts the leases lost in a row.
	lost   uint32
	reason storagev1.DeadReason
	// found is what Find last returned. It is called again when the prediction changes.
	found executionView

	// isUpdated is set for the dead letter of a one-shot job that has changed since.
	isUpdated bool
	// firstGeneration is that of the steps that a new definition adds.
	firstGeneration int

	// run is set for a step, and progress for a run that has started.
	run      *modelExecution
	progress []*modelStep
	result   string
	limit    modelRunLimit
	// needsCleanup is set for a run once a step has been leased or it was requeued, and cleansUp for a cleanup step.
	needsCleanup, cleansUp bool

	// awaited are the pending entries that the report on its latest lease waits for.
	awaited   []*modelEntry
	awaitsAll bool
}

func (e *modelExecution) isLive() bool {
	return e.state == "ready" || e.state == "leased" || e.state == "retrying" || e.state == "blocked" || e.state == "running"
}

func (e *modelExecution) isUnstarted() bool {
	return e.state == "ready" && !e.hasStarted && e.progress == nil || e.isUnclaimedRun()
}

func (e *modelExecution) isHeld() bool { return e.job.state == "paused" }

// stop cancels an execution, or asks its worker to stop.
func (e *modelExecution) stop() {
	if e.state == "leased" || e.state == "running" {
		e.cancel = true
	} else if e.isLive() {
		e.state = "cancelled"
	}
}

func (e *modelExecution) die(reason storagev1.DeadReason) {
	if e.state, e.reason = "dead", reason; e.run != nil {
		e.state = "failed"
	}
}

func (e *modelExecution) revive() {
	e.state, e.base, e.firstStart, e.lost, e.reason, e.cancel, e.startDeadline = "ready", e.attempt, 0, 0, 0, false, 0
	e.outdatedSince, e.wasResumed = 0, e.progress != nil
}

func (m *modelTest) executionsIn(states ...string) []*modelExecution {
	return slices.DeleteFunc(slices.Clone(m.executions), func(e *modelExecution) bool { return !slices.Contains(states, e.state) })
}

func (m *modelTest) execution(id keys.Identity) *modelExecution {
	if i := slices.IndexFunc(m.executions, func(e *modelExecution) bool { return e.id == id }); i >= 0 {
		return m.executions[i]
	}
	return nil
}

// add creates a ready execution.
func (m *modelTest) add(j *modelJob, id keys.Identity) *modelExecution {
	if m.execution(id) != nil {
		m.t.Fatalf("the model accepted %s twice", id)
	}
	e := &modelExecution{modelSettings: j.modelSettings, id: id, job: j, state: "ready"}
	m.executions = append(m.executions, e)
	return e
}

func (m *modelTest) start(j *modelJob, kind storagev1.ExecutionKind, nominal int64, discriminator string) {
	m.add(j, keys.Identity{Tenant: "t", JobID: j.id, Incarnation: j.inc, Kind: kind, NominalMS: nominal, Discriminator: discriminator})
}

// hint looks up an execution's row, as a leader does before it proposes a command.
func (m *modelTest) hint(e *modelExecution) []byte {
	_, key, _ := query.Find(m.s, e.id.String())
	return key
}

func (m *modelTest) cancel(e *modelExecution) {
	m.expect(okIf(e.isLive() || e.state == "cancelled"),
		&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: e.id.String(), Hint: m.hint(e)}})
	m.cancelGently(e)
}

func (m *modelTest) retryNow(e *modelExecution) {
	key, want := fmt.Sprint("k", m.next()), okIf(e.isLive() && e.state != "blocked" && e.state != "running")
	send := func() {
		m.expect(want, &storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: e.id.String(), Hint: m.hint(e), IdempotencyKey: key}})
	}
	if send(); want == result.OK {
		m.repeats = append(m.repeats, send)
	}
	if e.state == "retrying" {
		e.state = "ready"
	}
}

func (m *modelTest) requeue(e *modelExecution) {
	cmd := &storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{e.id.String()}, RequestId: fmt.Sprint("r", m.next())}}
	if m.level >= bound.SafeDefaultsLevel && !m.oneIn(3) {
		cmd.RequeueDead.Order = &storagev1.DeadLetterOrder{}
		m.drawDecisions(e, cmd.RequeueDead.Order)
	}
	ok := m.requeuedWith(e, cmd.RequeueDead.Order)
	if m.expect(okIf(ok), cmd); ok {
		m.repeats = append(m.repeats, func() { expectEqual(m, "duplicate", m.must(cmd).Items[0].Duplicate, true) })
	}
}

// requeued gives a dead letter a new budget of attempts and time. It reports false if its job is deleted, or if another
// job has its unique key.
func (m *modelTest) requeued(e *modelExecution) bool { return m.requeuedWith(e, nil) }

func (m *modelTest) requeuedWith(e *modelExecution, order *storagev1.DeadLetterOrder) bool {
	redefine, fits := m.planRepair(e, order)
	if e.job.state == "deleted" || !fits || !order.GetDetach() && m.needsDetach(e.job) {
		return false
	}
	if key := e.job.uniqueKey; key != "" && e.id == e.job.ownExecution() && m.level >= bound.RecoveryLevel {
		if m.holderOf(key) != nil {
			return false
		}
		m.revived[key] = e.job
	}
	if e.job.sequence != nil {
		m.rejoin(e.job)
	}
	redefine()
	e.revive()
	m.forgetEntries(e, order.GetForget())
	m.forgetFailedStep(e)
	m.rejoinRelatives(e)
	return true
}

func (m *modelTest) purge(e *modelExecution) {
	m.must(&storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: []string{e.id.String()}}})
	m.purged(e)
}

// purged removes a dead letter. A one-shot job goes with its own, unless triggered executions still need the job. Housekeeping
// would then remove it an hour later, which no run reaches.
func (m *modelTest) purged(e *modelExecution) {
	e.state = "purged"
	j := e.job
	hasDead := slices.ContainsFunc(m.executionsIn("dead"), func(other *modelExecution) bool { return other.job == j })
	switch {
	case e.id.Kind != storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE:
	case !j.oneShot:
		j.verdicts[e.id.NominalMS] = "purged"
	case !j.triggered || !hasDead && !m.hasLive(j):
		m.deleted(j)
	}
}
