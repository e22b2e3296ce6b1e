package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const whenCleanup = storagev1.StepCondition_STEP_CONDITION_CLEANUP

const runTimeoutMS = 10 * bound.MinuteMS

// withCleanup defines a workflow with a time limit, whose last step unlocks what the first one returns.
func withCleanup(c *storagev1.CreateJob) {
	c.Template.RunTimeoutMs, c.Template.Steps = runTimeoutMS, []*storagev1.Step{
		{Name: "lock"},
		{Name: "work", After: []string{"lock"}},
		{Name: "report", After: []string{"work"}, When: storagev1.StepCondition_STEP_CONDITION_ALWAYS},
		{Name: "unlock", After: []string{"report"}, When: whenCleanup, PayloadFrom: []string{"lock"}},
	}
}

// leaseWork takes a run of withCleanup to its second step.
func (r orderingShard) leaseWork() (run string, work *storagev1.Execution) {
	r.t.Helper()
	r.succeedWith(r.expectLeases("lock")[0], "7")
	work = r.expectLeases("work")[0]
	return query.RunID(work), work
}

// obeyStop checks that a heartbeat asks the worker to stop, and ends the lease.
func (r orderingShard) obeyStop(e *storagev1.Execution) {
	r.t.Helper()
	if r.beatWithLogs(e, nil); !r.expectState(keys.ExecutionID(e), "leased").CancelRequested {
		r.t.Fatal("the worker was not asked to stop")
	}
	r.report(e, "failed", 0)
}

func (r orderingShard) expectEnd(run, state, message string) {
	r.t.Helper()
	if e := r.expectState(run, state); e.Error != message {
		r.t.Errorf("the run's error is %q, want %q", e.Error, message)
	}
}

func (r orderingShard) expectHeader(e *storagev1.Execution, key, want string) {
	r.t.Helper()
	got := ""
	if i := slices.IndexFunc(e.Template.Headers, func(h *storagev1.KeyValue) bool { return h.Key == key }); i >= 0 {
		got = e.Template.Headers[i].Value
	}
	if got != want {
		r.t.Errorf("%s is %q, want %q", key, got, want)
	}
}

const timedOutInWork = "run timed out after 10m; unfinished: work; not started: report"

func TestARunThatTimesOutCleansUpAndResumesWithANewLimit(t *testing.T) {
	r := startBilling(t, withCleanup)
	run, work := r.leaseWork()
	for range 2 {
		r.fireAfter(runTimeoutMS-1, 0)
		r.expectEnd(run, "running", "")
		r.now++
		r.expectLeases()
		r.obeyStop(work)
		unlock := r.expectLeases("unlock 7")[0]
		r.expectHeader(unlock, jobheader.RunStopped, "timed-out")
		r.succeedWith(unlock, "")
		r.expectEnd(run, "dead", timedOutInWork)
		r.now += bound.HourMS
		r.resumeKeeping(run, "lock")
		work = r.expectLeases("work")[0]
	}
	r.succeedWith(work, "")
	r.runInOrder("report", "unlock 7")
	r.expectEnd(run, "succeeded", "")
	everywhere(without(keys.KindTimer, timerOf(keys.TimerLeaseEnd)))(r.s)
	r.expectRows(keys.KindTimer, 0)
}

func (r orderingShard) setRunTimeout(ms int64) {
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "billing", Fields: []string{"run_timeout"}, Template: &storagev1.Template{RunTimeoutMs: ms},
	}})
}

func TestATimedOutRunIsRepairedWithALongerLimit(t *testing.T) {
	r := startBilling(t, withCleanup)
	run, work := r.leaseWork()
	for _, ms := range []int64{runTimeoutMS, 3 * runTimeoutMS} {
		r.fireAfter(ms-1, 0)
		r.expectEnd(run, "running", "")
		r.fireAfter(1, 0)
		r.obeyStop(work)
		r.runInOrder("unlock 7")
		r.setRunTimeout(3 * ms)
		r.must(requeueWith(run, &storagev1.DeadLetterOrder{UseCurrentDefinition: true, KeepSteps: []string{"lock"}}))
		work = r.expectLeases("work")[0]
	}
}

func TestAnUnclaimedRunFollowsAChangeOfItsLimit(t *testing.T) {
	r := startBilling(t, withCleanup)
	r.fireAfter(0, 0)
	r.setRunTimeout(0)
	r.fireAfter(runTimeoutMS, 0)
	r.setRunTimeout(2 * runTimeoutMS)
	r.fireAfter(runTimeoutMS-1, 0)
	r.expectState(r.executionOf("billing"), "running")
	r.fireAfter(1, 0)
	r.expectState(r.executionOf("billing"), "dead")
}

func TestCleanupReadsALateResultAndIsRepeatedAlthoughNothingFailed(t *testing.T) {
	r := startBilling(t, withCleanup)
	lock := r.expectLeases("lock")[0]
	r.fireAfter(runTimeoutMS, 0)
	r.succeedWith(lock, "7")
	r.runInOrder("unlock 7")
	r.resumeKeeping(query.RunID(lock), "lock")
	r.runInOrder("work", "report", "unlock 7")
}

func TestAWorkerThatIgnoresATimeoutCannotKeepItsLease(t *testing.T) {
	r := startBilling(t, withCleanup)
	run, work := r.leaseWork()
	r.fireAfter(runTimeoutMS, 0)
	for _, ms := range []int64{0, bound.MinuteMS - 1, 1} {
		r.now += ms
		r.beatWithLogs(work, nil)
	}
	r.fireAfter(bound.HourMS-2, 0)
	r.expectState(run, "running")
	r.fireAfter(bound.LeaseEndGrainMS+1, 0)
	r.expectEnd(run, "dead", timedOutInWork+"; cleanup step unlock did not finish")
}

func TestCleanupGetsTheRunTimeoutAgainOrFiveMinutesEvenDuringAPause(t *testing.T) {
	for timeoutMS, cleanupMS := range map[int64]int64{1000: 5 * bound.MinuteMS, runTimeoutMS: runTimeoutMS} {
		r := startBilling(t, func(c *storagev1.CreateJob) { withCleanup(c); c.Template.RunTimeoutMs = timeoutMS })
		run, work := r.leaseWork()
		r.setBillingState(storagev1.JobState_JOB_STATE_PAUSED)
		r.fireAfter(timeoutMS, 0)
		r.obeyStop(work)
		r.fireAfter(cleanupMS-1, 0)
		r.expectState(run, "running")
		r.fireAfter(1, 0)
		r.expectState(run, "dead")
	}
}

func (r orderingShard) setBillingState(s storagev1.JobState) {
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: "billing", Fields: []string{"state"}, State: s}})
}

func TestCleanupFollowsEveryKindOfCancellationAndOutlastsItsRepetition(t *testing.T) {
	debounced := func(c *storagev1.CreateJob) { c.JobId, c.DebounceKey, c.SupersedeRetries = "{k}", "k", true }
	for name, c := range map[string]struct {
		define func(*storagev1.CreateJob)
		cancel func(r orderingShard, run string)
	}{
		"id": {withCleanup, func(r orderingShard, run string) { r.cancelByID(run) }},
		"bulk": {withCleanup, func(r orderingShard, _ string) {
			id := fmt.Sprint("task", r.m.Meta().Incarnation)
			task := r.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: id, Kind: cancelKind, Filter: &storagev1.Filter{Tenant: "t"}}}).Task
			for !task.Finished {
				task = r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: id}}).Task
			}
		}},
		"overlap": {
			func(c *storagev1.CreateJob) {
				c.Schedule, c.Overlap = everyMinute(), storagev1.Overlap_OVERLAP_CANCEL_RUNNING
			},
			func(r orderingShard, _ string) { r.fireAfter(bound.MinuteMS, 0) },
		},
		"debounce": {debounced, func(r orderingShard, _ string) {
			r.createJob("{k}", &storagev1.Schedule{DelayMs: bound.HourMS}, debounced)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := startBilling(t, func(j *storagev1.CreateJob) { withCleanup(j); c.define(j) })
			r.now += bound.MinuteMS
			run, work := r.leaseWork()
			c.cancel(r, run)
			r.expectLeases()
			r.obeyStop(work)
			c.cancel(r, run)
			unlock := r.expectLeases("unlock 7")[0]
			r.expectHeader(unlock, jobheader.RunStopped, "cancelled")
			c.cancel(r, run)
			r.beatWithLogs(unlock, nil)
			r.succeedWith(unlock, "")
			r.expectState(keys.ExecutionID(unlock), "succeeded")
			r.expectState(run, "cancelled")
		})
	}
}

func TestACancelledRunReportsHowItsCleanupEnded(t *testing.T) {
	const unfinished = "cleanup step unlock did not finish"
	for name, c := range map[string]struct {
		then func(r orderingShard, run string)
		want string
	}{
		"failure": {func(r orderingShard, _ string) { r.report(r.expectLeases("unlock 7")[0], "final", 0) }, "cleanup step unlock failed"},
		"skipped": {func(r orderingShard, run string) {
			unlock := r.expectLeases("unlock 7")[0]
			_, key, _ := query.Find(r.s, run)
			r.must(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: run, Hint: key, SkipCleanup: true}})
			r.obeyStop(unlock)
		}, unfinished},
		"timeout":  {func(r orderingShard, _ string) { r.fireAfter(runTimeoutMS, 0); r.fireAfter(runTimeoutMS, 0) }, unfinished},
		"deletion": {func(r orderingShard, _ string) { r.deleteByID("billing") }, unfinished},
		"pause": {func(r orderingShard, _ string) {
			r.setBillingState(storagev1.JobState_JOB_STATE_PAUSED)
			r.expectLeases()
			r.setBillingState(storagev1.JobState_JOB_STATE_ACTIVE)
			r.runInOrder("unlock 7")
		}, ""},
		"restore as dead letters": {func(r orderingShard, _ string) { r.restore(1000); r.release(asDeadLetters, r.now, 1) }, unfinished},
		"restore and run": {func(r orderingShard, _ string) {
			r.restore(1000)
			r.release(storagev1.ReleaseMode_RELEASE_MODE_RUN, r.now, 1)
			r.runInOrder("unlock 7")
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := startBilling(t, withCleanup)
			run, work := r.leaseWork()
			r.cancelByID(run)
			r.obeyStop(work)
			c.then(r, run)
			r.expectLeases()
			r.expectEnd(run, "cancelled", c.want)
		})
	}
}

func TestDeletingAJobEndsTheCleanupOfARunThatWasAlreadyCancelled(t *testing.T) {
	r := startBilling(t, withCleanup)
	run, _ := r.leaseWork()
	r.cancelByID(run)
	r.deleteByID("billing")
	if query.ReadRun(r.s, r.expectState(run, "running")).CleaningUp {
		t.Error("the run still reports a cleanup")
	}
}

func TestARunThatNoWorkerHasSeenNeedsNoCleanup(t *testing.T) {
	for _, hasBegun := range []bool{false, true} {
		r := startBilling(t, withCleanup)
		if hasBegun {
			r.fireAfter(0, 0)
		}
		r.cancelByID(r.executionOf("billing"))
		r.expectEnd(r.executionOf("billing"), "cancelled", "")
	}
	r := startBilling(t, withCleanup)
	r.fireAfter(0, 0)
	r.fireAfter(runTimeoutMS, 0)
	r.expectEnd(r.executionOf("billing"), "dead", "run timed out after 10m; unfinished: lock; not started: work, report")
}

func TestAStepGetsTheErrorOfItsFirstFailedAncestorOnOneLine(t *testing.T) {
	r := startBilling(t, withCleanup)
	_, work := r.leaseWork()
	r.expectHeader(work, jobheader.FailedStep, "")
	r.must(reportCommand(&storagev1.Completion{
		ExecutionId: keys.ExecutionID(work), Fencing: work.Fencing, Outcome: storagev1.Outcome_OUTCOME_FAILED_FINAL, Error: "a\x00b\r\n" + strings.Repeat("é", 300),
	}))
	r.report(r.expectLeases("report")[0], "final", 0)
	unlock := r.expectLeases("unlock 7")[0]
	r.expectHeader(unlock, jobheader.FailedStep, "work")
	r.expectHeader(unlock, jobheader.Error, "a b "+strings.Repeat("é", 253))
	r.expectHeader(unlock, jobheader.RunStopped, "")
}
