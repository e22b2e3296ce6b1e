package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	overlapAllow  = storagev1.Overlap_OVERLAP_ALLOW
	overlapSkip   = storagev1.Overlap_OVERLAP_SKIP
	overlapCancel = storagev1.Overlap_OVERLAP_CANCEL_RUNNING
)

var blockingPolicies = []storagev1.Overlap{
	overlapSkip, storagev1.Overlap_OVERLAP_QUEUE_ONE, storagev1.Overlap_OVERLAP_QUEUE_ALL, overlapCancel,
}

// overlapShard has the job "j", which runs every minute from startMS.
type overlapShard struct {
	durableShard
	startMS int64
}

func newOverlapShard(t *testing.T, policy storagev1.Overlap, changes ...func(*storagev1.CreateJob)) overlapShard {
	r := overlapShard{durableShard: durableShard{newOrderingShard(t)}}
	r.startMS = r.now
	schedule := &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.MinuteMS, AnchorMs: r.now}}
	r.createJob("j", schedule, func(c *storagev1.CreateJob) {
		c.Overlap, c.Template.SafeDefaults = policy, true
		for _, change := range changes {
			change(c)
		}
	})
	return r
}

// backfillLast backfills the n occurrences before the job was created.
func (r overlapShard) backfillLast(n int, isSequential bool) {
	r.t.Helper()
	task := r.must(&storagev1.Command{StartBackfill: &storagev1.StartBackfill{
		Tenant: "t", JobId: "j", Id: fmt.Sprint("b", len(r.log)), Hash: []byte{1}, Max: uint32(n), InTurn: isSequential,
		FromMs: r.startMS - int64(n)*bound.MinuteMS, ToMs: r.startMS - 1,
	}}).Task
	for r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id}}).More {
	}
}

func (r overlapShard) setOverlap(policy storagev1.Overlap) result.Result {
	r.t.Helper()
	return r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "j", Fields: []string{"overlap"}, Overlap: policy, Template: &storagev1.Template{SafeDefaults: true},
	}})
}

// expectMinutes leases all that can start, and compares the nominal times, in minutes since the job was created.
func (r overlapShard) expectMinutes(want ...int64) []*storagev1.Execution {
	r.t.Helper()
	leases := r.leaseAll()
	var got []int64
	for _, e := range leases {
		got = append(got, (e.NominalMs-r.startMS)/bound.MinuteMS)
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("leased the runs for the minutes %v, want %v", got, want)
	}
	return leases
}

// runMinutes expects the given runs one at a time, and nothing after them.
func (r overlapShard) runMinutes(want ...int64) {
	r.t.Helper()
	for _, minute := range want {
		r.succeedWith(r.expectMinutes(minute)[0], "")
	}
	r.expectMinutes()
}

func (r overlapShard) trigger() *storagev1.Command {
	return &storagev1.Command{TriggerJob: &storagev1.TriggerJob{
		Tenant: "t", JobId: "j", Discriminator: fmt.Sprint("k", len(r.log)), Hash: []byte{1},
	}}
}

func TestABackfillRunsOneOccurrenceAtATimeAfterTheScheduledRun(t *testing.T) {
	for _, policy := range blockingPolicies {
		for _, isSequential := range []bool{false, true} {
			r := newOverlapShard(t, policy)
			r.now += bound.MinuteMS
			scheduled := r.expectMinutes(1)[0]
			r.backfillLast(3, isSequential)
			r.expectMinutes()
			r.succeedWith(scheduled, "")
			r.expectRefusal(r.trigger(), "overlap policy")
			r.runMinutes(-3, -2, -1)
		}
	}
}

func TestRequeuedDeadLettersRunOneAtATimeAfterTheScheduledRun(t *testing.T) {
	for _, policy := range blockingPolicies {
		r := newOverlapShard(t, policy)
		for minute := range int64(3) {
			r.now += bound.MinuteMS
			r.report(r.expectMinutes(minute + 1)[0], "final", 0)
		}
		r.now += bound.MinuteMS
		scheduled := r.expectMinutes(4)[0]
		if task := r.runTask(storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, &storagev1.Filter{}); task.DoneCount != 3 {
			t.Fatalf("the task is %v", task)
		}
		r.expectMinutes()
		r.succeedWith(scheduled, "")
		r.runMinutes(1, 2, 3)
	}
}

func TestAnOccurrenceWaitsForAnExtraRunAndGoesAheadOfTheOthers(t *testing.T) {
	for _, policy := range blockingPolicies {
		r := newOverlapShard(t, policy, func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 2 })
		r.backfillLast(2, false)
		first := r.expectMinutes(-2)[0]
		r.now += bound.MinuteMS
		r.expectMinutes()
		r.report(first, "failed", 0) // it is not cancelled, so it is retried
		r.runMinutes(-2, 1, -1)
	}
}

func TestANewOccurrenceDoesNotCancelARequeuedRun(t *testing.T) {
	r := newOverlapShard(t, overlapCancel)
	r.now += bound.MinuteMS
	failed := r.expectMinutes(1)[0]
	r.report(failed, "final", 0)
	r.requeueByID(keys.ExecutionID(failed))
	r.now += bound.MinuteMS
	r.runMinutes(1, 2)
}

func TestExtraRunsOfAJobWithOlderDefaultsIgnoreItsOverlapPolicy(t *testing.T) {
	r := newOverlapShard(t, overlapSkip, func(c *storagev1.CreateJob) { c.StrictOverlap, c.Template.SafeDefaults = true, false })
	r.backfillLast(2, false)
	r.report(r.expectMinutes(-2, -1)[0], "final", 0)
	r.now += bound.MinuteMS
	r.expectMinutes(1)
	r.runTask(storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, &storagev1.Filter{})
	r.expectMinutes(-2)
}

func TestAllowingOverlapReleasesAllBlockedRuns(t *testing.T) {
	const n = bound.InlineResume + 20
	r := newOverlapShard(t, overlapSkip)
	r.backfillLast(n, false)
	for task := r.setOverlap(overlapAllow).Task; !task.GetFinished(); {
		task = r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.GetId()}}).Task
	}
	if got := len(r.leaseAll()); got != n {
		t.Errorf("leased %d runs, want %d", got, n)
	}
}

func TestANewOverlapPolicyWaitsForARunningBackfill(t *testing.T) {
	r := newOverlapShard(t, overlapAllow)
	r.backfillLast(1, false)
	running := r.expectMinutes(-1)[0]
	r.setOverlap(storagev1.Overlap_OVERLAP_QUEUE_ONE)
	r.now += bound.MinuteMS
	r.expectMinutes()
	r.succeedWith(running, "")
	r.runMinutes(1)
}

func TestTheNextExtraRunStartsIfTheWokenOneIsCancelledInTheSameEntry(t *testing.T) {
	r := newOverlapShard(t, overlapSkip)
	r.backfillLast(3, false)
	first := r.expectMinutes(-3)[0]
	second := keys.IdentityOf(first)
	second.NominalMS += bound.MinuteMS
	_, hint, _ := query.Find(r.s, second.String())
	r.entry(
		completeAll([]*storagev1.Execution{first}, storagev1.Outcome_OUTCOME_SUCCEEDED),
		&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: second.String(), Hint: hint}},
	)
	r.runMinutes(-1)
}

func TestUndeletedExtraRunsStillTakeTurns(t *testing.T) {
	r := newOverlapShard(t, overlapSkip)
	r.now += bound.MinuteMS
	r.fireAfter(0, 0)
	r.backfillLast(2, false)
	parts := r.backUp()
	r.deleteAllJobs()
	r.undelete("RESTORED", parts...)
	for range 3 {
		r.succeedWith(r.leaseOnly(), "")
	}
	r.expectMinutes()
}

func TestAnUndeletedRunThatWasSuspendedStillBlocksItsJob(t *testing.T) {
	for minute, start := range map[int64]func(overlapShard){
		1:  func(r overlapShard) { r.now += bound.MinuteMS },
		-1: func(r overlapShard) { r.backfillLast(1, false) },
	} {
		t.Run(fmt.Sprint("minute ", minute), func(t *testing.T) {
			r := newOverlapShard(t, overlapSkip)
			start(r)
			r.suspendOn(r.leaseOnly(), durableSleep("nap", 20_000))
			r.backfillLast(2, false)
			parts := r.backUp()
			r.deleteAllJobs()
			r.undelete("RESTORED", parts...)
			r.expectMinutes()
			r.now += 20_000
			r.runMinutes(minute, -2, -1)
		})
	}
}

func TestRepeatingThePolicySkipKeepsTheOccurrenceThatWaitsForAnExtraRun(t *testing.T) {
	r := newOverlapShard(t, overlapSkip)
	r.backfillLast(1, false)
	running := r.expectMinutes(-1)[0]
	r.now += bound.MinuteMS
	r.expectMinutes()
	r.setOverlap(overlapSkip)
	r.succeedWith(running, "")
	r.runMinutes(1)
}

// inStates returns the job's executions in some states, without the steps of workflows.
func (r overlapShard) inStates(states ...string) []*storagev1.Execution {
	all, _ := query.ListExecutions(r.s, &storagev1.Selection{}, nil, 1<<20, 1<<20)
	return slices.DeleteFunc(all, func(e *storagev1.Execution) bool {
		return e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP || !slices.Contains(states, state(e.State))
	})
}

// TestAJobWithAnOverlapPolicyHasOneActiveExecution starts, fails, cancels and pauses runs at random. No extra run may be lost or left
// blocked.
func TestAJobWithAnOverlapPolicyHasOneActiveExecution(t *testing.T) {
	for seed := range uint64(testtier.Size(16, 400)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng, cancelled := rand.New(rand.NewPCG(seed, 0)), map[string]bool{}
			r := newOverlapShard(t, blockingPolicies[seed%4], func(c *storagev1.CreateJob) {
				if c.Template.Retry.MaxAttempts = 2; seed%8 >= 4 {
					asOnlyStep(c)
				}
			})
			onAny := func(do func(id string), states ...string) {
				if found := r.inStates(states...); len(found) > 0 {
					do(keys.ExecutionID(found[rng.IntN(len(found))]))
				}
			}
			cancel := func(id string) {
				cancelled[id] = true
				r.cancelByID(id)
			}
			work := func(outcomes ...string) {
				r.leaseAll()
				var leases []*storagev1.Execution
				search.ScanLeases(r.s, func(e *storagev1.Execution) bool {
					leases = append(leases, e)
					return true
				})
				for _, e := range leases {
					r.report(e, outcomes[rng.IntN(len(outcomes))], 1000)
				}
			}
			actions := []func(){
				func() { r.fireAfter(20_000, 1) },
				func() { work("succeeded", "failed", "final") },
				func() { work("succeeded", "final") },
				func() { r.backfillLast(2, rng.IntN(2) == 0) },
				func() { r.do(r.trigger()) },
				func() { onAny(r.requeueByID, "dead") },
				func() { onAny(cancel, "blocked", "ready", "leased", "running") },
				func() { r.setOverlap(blockingPolicies[rng.IntN(4)]) },
				func() { r.setJobState("j", storagev1.JobState_JOB_STATE_PAUSED) },
				func() { r.setJobState("j", storagev1.JobState_JOB_STATE_ACTIVE) },
			}
			for range 100 {
				actions[rng.IntN(len(actions))]()
				if active := r.inStates("ready", "leased", "retrying", "running"); len(active) > 1 {
					t.Fatalf("several executions are active: %v", active)
				}
			}
			r.setJobState("j", storagev1.JobState_JOB_STATE_ACTIVE)
			for i := 0; r.m.Meta().Blocked > 0; i++ {
				if i > 200 {
					t.Fatalf("executions stay blocked: %v", r.inStates("blocked"))
				}
				r.now += 100
				work("succeeded")
			}
			for _, e := range r.inStates("cancelled", "skipped", "expired") {
				if e.ExtraRun && !cancelled[keys.ExecutionID(e)] {
					t.Errorf("an extra run was dropped: %v", e)
				}
			}
		})
	}
}
