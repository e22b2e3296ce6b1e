package fsm

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// failedShipment returns a parent that has failed because its child "ship" did, and the ids with which to requeue them.
func failedShipment(t *testing.T, change func(*storagev1.CreateJob)) (r durableShard, parent, child string) {
	t.Helper()
	r, e := startOrder(t, change)
	r.suspendOn(e, durableChild("ship"))
	ship := r.leaseOnly()
	r.report(ship, "final", 0)
	r.report(r.leaseOnly(), "final", 0)
	if parent = ExecutionID(e); e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		parent = RunID(e)
	}
	return r, parent, ExecutionID(ship)
}

var kindsOfParent = map[string]func(*storagev1.CreateJob){
	"one-shot": nil, "step": asOnlyStep, "recurring": func(c *storagev1.CreateJob) { c.Schedule = everyMinute() },
}

func TestARequeuedChildReportsToItsParentInEitherOrder(t *testing.T) {
	for name, change := range kindsOfParent {
		for _, isChildFirst := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				r, first, second := failedShipment(t, change)
				if isChildFirst {
					first, second = second, first
				}
				r.requeueByID(first)
				r.requeueByID(second)
				leases := r.leaseChildren()
				r.suspendOn(leases[""], durableChild("ship"))
				r.succeedWith(leases["ship"], "label")
				r.write(r.leaseOnly(), durableChild("ship"), "done label")
			})
		}
	}
}

func TestAChildThatIsRequeuedWhileItsParentRunsReportsAtTheParentsNextRequeue(t *testing.T) {
	for name, change := range kindsOfParent {
		for _, hasFinished := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				r, parent, child := failedShipment(t, change)
				r.requeueByID(parent)
				e := r.leaseOnly()
				r.requeueByID(child)
				r.write(e, durableChild("ship"), "failed") // the handler may be compensating already
				r.report(e, "final", 0)
				if hasFinished {
					r.succeedWith(r.leaseOnly(), "label")
				}
				r.requeueByID(parent)
				leases := r.leaseChildren()
				if !hasFinished {
					r.succeedWith(leases["ship"], "label")
				}
				r.write(leases[""], durableChild("ship"), "done label")
			})
		}
	}
}

func TestAParentThatGathersItsChildrenWaitsForARequeuedOne(t *testing.T) {
	r, e := startOrder(t, nil)
	r.writeEach(e, []string{"pack", "ship"}, durableChild)
	r.must(reportCommand(awaitReport(e, true, "pack", "ship")))
	children := r.leaseChildren()
	r.report(children["ship"], "final", 0)
	r.requeueByID(ExecutionID(children["ship"]))
	leases := r.leaseChildren()
	r.must(reportCommand(awaitReport(leases[""], true, "pack", "ship")))
	r.succeedWith(children["pack"], "")
	r.expectLeases()
	r.succeedWith(leases["ship"], "label")
	r.write(r.leaseOnly(), durableChild("ship"), "done label")
}

func TestAParentThatHasCompensatedKeepsTheFailureOfItsChild(t *testing.T) {
	for _, isParentRunning := range []bool{false, true} {
		r, parent, child := failedShipment(t, nil)
		r.requeueByID(parent)
		e := r.leaseOnly()
		if isParentRunning {
			r.requeueByID(child)
		}
		r.write(e, durableRun("refund", ""), "done")
		r.report(e, "final", 0)
		if !isParentRunning {
			r.requeueByID(child)
		}
		r.succeedWith(r.leaseOnly(), "label")
		r.requeueByID(parent)
		r.write(r.leaseOnly(), durableChild("ship"), "failed")
	}
}
