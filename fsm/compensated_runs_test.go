package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (r orderingShard) resumeKeeping(run string, steps ...string) {
	r.t.Helper()
	r.must(requeueWith(run, &storagev1.DeadLetterOrder{KeepSteps: steps}))
}

// refundOrder returns a run whose steps "check" and "charge" have succeeded, and whose step "refund" has followed a failure of "ship".
func refundOrder(t *testing.T, when storagev1.StepCondition, refundOutcome string) (orderingShard, string) {
	r := startBilling(t, func(c *storagev1.CreateJob) {
		c.Template.Steps = []*storagev1.Step{
			{Name: "check"}, {Name: "charge", After: []string{"check"}}, {Name: "ship", After: []string{"charge"}},
			{Name: "refund", After: []string{"ship"}, When: when},
		}
	})
	r.succeedWith(r.expectLeases("check")[0], "")
	r.succeedWith(r.expectLeases("charge")[0], "")
	ship := r.expectLeases("ship")[0]
	r.report(ship, "final", 0)
	r.report(r.expectLeases("refund")[0], refundOutcome, 0)
	return r, query.RunID(ship)
}

const whenFailed = storagev1.StepCondition_STEP_CONDITION_FAILED

func TestACompensatedRunIsRefusedUnlessTheRequeueDecidesAboutItsSteps(t *testing.T) {
	for _, when := range []storagev1.StepCondition{whenFailed, storagev1.StepCondition_STEP_CONDITION_ALWAYS, whenCleanup} {
		for _, outcome := range []string{"succeeded", "final"} {
			r, run := refundOrder(t, when, outcome)
			r.expectRefusal(requeueWith(run, nil), "say what becomes of check, charge:")
			r.expectRefusal(adoptAndRepeat(run, "ship"), "say what becomes of check, charge:")
			r.expectRefusal(adoptAndRepeat(run, "refund"), "say what becomes of check, charge:")
			r.expectRefusal(requeueWith(run, &storagev1.DeadLetterOrder{KeepSteps: []string{"check"}}), "say what becomes of charge:")
			r.expectLeases()
			r.must(adoptAndRepeat(run, "charge"))
			r.succeedWith(r.expectLeases("charge")[0], "")
			r.expectLeases("ship")
		}
	}
}

func TestKeepingAStepResumesACompensatedRunOnce(t *testing.T) {
	r, run := refundOrder(t, whenFailed, "succeeded")
	r.expectRefusal(requeueWith(run, &storagev1.DeadLetterOrder{KeepSteps: []string{"chrage"}}), `no workflow step "chrage"`)
	r.expectRefusal(requeueWith(run, &storagev1.DeadLetterOrder{KeepSteps: []string{"refund"}}), `"refund" cannot be kept`)
	r.resumeKeeping(run, "charge")
	r.report(r.expectLeases("ship")[0], "final", 0)
	r.runInOrder("refund")
	r.expectRefusal(requeueWith(run, nil), "has already run")
}

func TestACompensationCountsEvenIfNoStepHadSucceeded(t *testing.T) {
	r := startBilling(t, nil)
	list := r.expectLeases("list")[0]
	r.report(list, "final", 0)
	r.runInOrder("alert")
	r.expectRefusal(requeueWith(query.RunID(list), nil), "say what becomes of list:")
	r.resumeKeeping(query.RunID(list), "list")
	if again := r.expectLeases("list")[0]; keys.IdentityOf(again) != keys.IdentityOf(list) {
		t.Errorf("the step ran again as %s", keys.ExecutionID(again))
	}
}

func TestARunThatFailedOnlyInItsCleanupNeedsNoDecision(t *testing.T) {
	r := startBilling(t, withCleanup)
	run, work := r.leaseWork()
	r.succeedWith(work, "")
	r.succeedWith(r.expectLeases("report")[0], "")
	r.report(r.expectLeases("unlock 7")[0], "final", 0)
	r.requeueByID(run)
	r.runInOrder("unlock 7")
}
