package fsm

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// atMostOnce also allows many attempts, which the option must override.
func atMostOnce(c *storagev1.CreateJob) {
	c.Template.AtMostOnce, c.Template.Retry = true, &storagev1.RetryPolicy{MaxAttempts: 10, MaxLost: 1}
}

func (r durableShard) endWith(e *storagev1.Execution, c *storagev1.Completion) result.Item {
	r.t.Helper()
	c.ExecutionId, c.Fencing = keys.ExecutionID(e), e.Fencing
	return r.must(reportCommand(c)).Items[0]
}

func TestAnAtMostOnceJobThatMayHaveStartedWaitsForARequeue(t *testing.T) {
	reports := func(c *storagev1.Completion) func(durableShard, *storagev1.Execution) {
		return func(r durableShard, e *storagev1.Execution) { r.endWith(e, c) }
	}
	for name, c := range map[string]struct {
		end   func(durableShard, *storagev1.Execution)
		error string
	}{
		"failure": {reports(&storagev1.Completion{Outcome: outcomes["failed"], Error: "declined", HasRetryAfter: true}), "declined"},
		"release": {reports(&storagev1.Completion{Outcome: outcomes["released"]}), "released unfinished"},
		"snooze":  {reports(&storagev1.Completion{Outcome: outcomes["snoozed"], HasRetryAfter: true, Unstarted: true}), "snoozed"},
		"wait for an upgrade": {
			reports(&storagev1.Completion{Outcome: outcomes["failed"], Error: "too old", WaitForUpgradeMs: bound.HourMS}), "too old",
		},
		"lost lease": {
			func(r durableShard, _ *storagev1.Execution) { r.fireAfter(2*bound.HourMS, 0) }, "lease lost; the job starts at most once",
		},
		"suspension": {func(r durableShard, e *storagev1.Execution) {
			r.write(e, durableSleep("pause", 1000), "pending")
			r.must(reportCommand(awaitReport(e, false, "pause")))
		}, "suspended"},
	} {
		t.Run(name, func(t *testing.T) {
			r, e := startOrder(t, atMostOnce)
			c.end(r, e)
			dead := r.expectState(keys.ExecutionID(e), "dead")
			if !strings.HasPrefix(dead.Error, c.error) || spec.DeadReason(dead) != storagev1.DeadReason_DEAD_REASON_FAILED {
				t.Errorf("it is a dead letter with the reason %s and the error %q, want %q", spec.DeadReason(dead), dead.Error, c.error)
			}
			r.now += bound.HourMS
			r.expectLeases()

			r.requeueByID(keys.ExecutionID(e))
			again := r.leaseOnly()
			r.endWith(again, &storagev1.Completion{Outcome: outcomes["released"]})
			r.expectState(keys.ExecutionID(e), "dead")
		})
	}
}

func TestAnAtMostOnceJobThatTimesOutIsNotRetried(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) {
		atMostOnce(c)
		c.Template.AttemptTimeoutMs = 1000
	})
	r.fireAfter(bound.MinuteMS, 0)
	if dead := r.expectState(keys.ExecutionID(e), "dead"); dead.Error != "attempt timed out after 1s" {
		t.Errorf("the error is %q", dead.Error)
	}
}

func TestAnUnstartedAtMostOnceJobIsDeliveredAgain(t *testing.T) {
	r, e := startOrder(t, atMostOnce)
	r.endWith(e, &storagev1.Completion{Outcome: outcomes["released"], Unstarted: true})
	r.endWith(r.leaseOnly(), &storagev1.Completion{Outcome: outcomes["failed"], WaitForUpgradeMs: bound.HourMS, Unstarted: true})
	r.expectState(keys.ExecutionID(e), "retrying")
	r.now += bound.MinuteMS
	if again := r.leaseOnly(); again.Attempt != 1 {
		t.Errorf("the attempt is %d, want 1", again.Attempt)
	}
}

func TestAnAtMostOnceJobCleansUpOnlyInItsRunningAttempt(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) {
		atMostOnce(c)
		withCleanupTimeout(c)
	})
	r.write(e, durableRun("charge", "1"), "done")
	r.cancelByID(keys.ExecutionID(e))
	r.expectState(keys.ExecutionID(e), "leased")
	r.endWith(e, &storagev1.Completion{Outcome: outcomes["released"]})
	r.expectEnd(keys.ExecutionID(e), "cancelled", unfinishedCleanup)
}

func TestOneStepOfAWorkflowCanStartAtMostOnce(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	r.createJob("run", &storagev1.Schedule{}, func(c *storagev1.CreateJob) {
		c.Template.Steps = []*storagev1.Step{{Name: "charge", AtMostOnce: true}, {Name: "mail"}}
	})
	for _, e := range r.expectLeases("charge", "mail") {
		r.endWith(e, &storagev1.Completion{Outcome: outcomes["released"]})
	}
	r.expectLeases("mail")
}

func TestARestoreThatRunsTheWorkHoldsAtMostOnceJobsForReview(t *testing.T) {
	r, leased := startOrder(t, atMostOnce)
	r.createJob("due", &storagev1.Schedule{DelayMs: 1000}, atMostOnce)
	r.createJob("later", &storagev1.Schedule{DelayMs: bound.DayMS}, atMostOnce)
	r.createJob("hourly", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.HourMS}}, atMostOnce)
	r.createJob("ordinary", &storagev1.Schedule{DelayMs: 1000}, nil)
	r.restore(90 * bound.MinuteMS)
	r.release(asRun, r.now, 2)
	r.expectState(keys.ExecutionID(leased), "dead")
	if dead := r.restoredDeadLetters(); len(dead) != 2 || r.m.Meta().Released.Occurrences != 1 {
		t.Errorf("the release is %v, with the dead letters %v", r.m.Meta().Released, dead)
	}
	r.expectLeases("ordinary")
	r.expectState(r.executionOf("later"), "waiting")
}

func TestARequeueThatARestoreContinuesLeavesAtMostOnceJobsAlone(t *testing.T) {
	r, once := startOrder(t, atMostOnce)
	r.endWith(once, &storagev1.Completion{Outcome: outcomes["failed"]})
	r.createJob("ordinary", &storagev1.Schedule{}, nil)
	r.endWith(r.leaseOnly(), &storagev1.Completion{Outcome: outcomes["failed"]})
	start := func(id string) {
		r.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: id, Kind: storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD}})
	}
	finish := func(id string) {
		for !rows.ReadTask(r.s, id).Finished {
			r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: id}})
		}
	}
	start("before")
	r.restore(bound.MinuteMS)
	r.release(asRun, r.now, 2)
	finish("before")
	r.expectState(keys.ExecutionID(once), "dead")
	r.expectLeases("ordinary")

	start("after")
	finish("after")
	r.expectLeases("order")
}

func TestAtMostOnceNeedsItsLevel(t *testing.T) {
	r := durableShard{orderingShard{restoredShard{newRecorder(1, joboption.AtMostOnce.Level-1), t}}}
	for _, template := range []*storagev1.Template{
		{Queue: "q", AtMostOnce: true}, {Queue: "q", Steps: []*storagev1.Step{{Name: "charge", AtMostOnce: true}}},
	} {
		create := &storagev1.CreateJob{Tenant: "t", JobId: "order", Hash: []byte{1}, Schedule: &storagev1.Schedule{}, Template: template}
		r.expectRefusal(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{create}}}, "level 5")
	}
}

func TestALeaseKnowsWhetherItIsTheLastChance(t *testing.T) {
	for want, policies := range map[bool][]*storagev1.RetryPolicy{
		true:  {{MaxAttempts: 1}, {MaxAttempts: 5, MaxLost: 1}, {MaxAttempts: 5, MaxElapsedMs: 1000}},
		false: {{MaxAttempts: 2}, {MaxAttempts: 5, MaxLost: 2}, {MaxAttempts: 5, MaxElapsedMs: bound.DayMS}},
	} {
		for _, policy := range policies {
			r, e := startOrder(t, func(c *storagev1.CreateJob) { c.Template.Retry = policy })
			said := spec.IsLastChance(e)
			r.fireAfter(2*bound.HourMS, 0)
			if after, _, _ := query.Find(r.s, keys.ExecutionID(e)); said != want || (state(after.State) == "dead") != want {
				t.Errorf("with {%v}, IsLastChance is %t, and the lost lease leaves it %s", policy, said, after.State)
			}
		}
	}
}
