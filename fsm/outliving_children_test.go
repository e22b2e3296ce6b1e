package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// succeedWithout reports a success, and that the children at some positions have lost a race.
func (r durableShard) succeedWithout(e *storagev1.Execution, lost ...uint32) {
	r.t.Helper()
	r.must(reportCommand(&storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED, LostChildren: lost,
	}))
}

func TestTheChildrenOfASuccessfulParentFinish(t *testing.T) {
	for name, change := range kindsOfParent {
		t.Run(name, func(t *testing.T) {
			r, e := startOrder(t, change)
			r.write(e, durableChild("running"), "pending")
			running := r.leaseOnly()
			r.write(e, durableChild("waiting"), "pending")
			r.succeedWith(e, "")
			r.expectStopRequest(running, false)
			for _, child := range []*storagev1.Execution{running, r.leaseOnly()} {
				r.succeedWith(child, "sent")
				r.expectState(keys.ExecutionID(child), "succeeded")
			}
		})
	}
}

func TestAChildOutlivesTheRetentionOfItsParent(t *testing.T) {
	const delayMS = 200 * bound.DayMS
	r, e := startOrder(t, nil)
	reminder := durableChild("reminder")
	reminder.Child.Schedule.DelayMs, reminder.Child.CatchUp = delayMS, storagev1.CatchUp_CATCH_UP_ALL
	r.write(e, reminder, "pending")
	r.succeedWith(e, "")
	r.expectNoRowsAfter(delayMS, keys.KindEnded)
	r.succeedWith(r.leaseOnly(), "")
	r.expectNothingOutlivesRetention()
}

func TestAChildThatFailsAfterItsParentHasSucceededIsAnOrdinaryDeadLetter(t *testing.T) {
	r, e := startOrder(t, nil)
	r.must(writesUnder(e, durableChild("mail"), durableRun("log", "")))
	r.succeedWith(e, "")
	mail := r.leaseOnly()
	r.report(mail, "final", 0)
	r.expectNoRowsAfter(20*bound.DayMS, keys.KindEnded)
	r.requeueByID(keys.ExecutionID(mail))
	r.succeedWith(r.leaseOnly(), "")
}

func TestOnlyTheChildrenThatLostARaceAreCancelledWithASuccessfulParent(t *testing.T) {
	type children = map[string]*storagev1.Execution
	for name, race := range map[string]func(durableShard, *storagev1.Execution, children){
		"a wait": func(r durableShard, e *storagev1.Execution, c children) {
			first := &storagev1.JournalWrite{Name: "first", Kind: entryWait, Children: []string{"fast", "slow"}}
			r.succeedWith(c["fast"], "")
			r.write(e, first, "done fast")
			r.succeedWith(e, "")
		},
		"a suspension": func(r durableShard, e *storagev1.Execution, c children) {
			r.await(e, "retrying", "fast", "slow")
			r.succeedWith(c["fast"], "")
			r.succeedWith(r.leaseOnly(), "")
		},
		"in the worker": func(r durableShard, e *storagev1.Execution, c children) {
			r.succeedWith(c["fast"], "")
			r.succeedWithout(e, r.write(e, durableChild("slow"), "pending").Position, 999)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, e := startOrder(t, nil)
			r.writeEach(e, []string{"fast", "slow", "mail"}, durableChild)
			c := r.leaseChildren()
			race(r, e, c)
			r.expectStopRequest(c["slow"], true)
			r.expectStopRequest(c["mail"], false)
		})
	}
}

func TestAChildFromBeforeTheUpgradeIsStillCancelledWithItsParent(t *testing.T) {
	r := durableShard{orderingShard{restoredShard{newRecorder(1, bound.SafeDefaultsLevel-1), t}}}
	r.must(raiseTo(bound.SafeDefaultsLevel - 1))
	r.createJob("order", &storagev1.Schedule{}, nil)
	e := r.leaseOnly()
	old := r.write(e, durableChild("old"), "pending")
	r.must(raiseTo(bound.SafeDefaultsLevel))
	r.write(e, durableChild("new"), "pending")
	r.succeedWith(e, "")
	r.expectState(r.executionOf(old.ChildJobId), "cancelled")
	r.succeedWith(r.leaseOnly(), "")
}
