package fsm

import (
	"cmp"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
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
	if parent = keys.ExecutionID(e); e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		parent = query.RunID(e)
	}
	return r, parent, keys.ExecutionID(ship)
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
	r.requeueByID(keys.ExecutionID(children["ship"]))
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
			r.expectRefusal(requeueWith(child, nil), "--detach")
			r.detach(child)
		}
		r.succeedWith(r.leaseOnly(), "label")
		r.requeueByID(parent)
		r.write(r.leaseOnly(), durableChild("ship"), "failed")
	}
}

func (r durableShard) detach(child string) {
	r.t.Helper()
	r.must(requeueWith(child, &storagev1.DeadLetterOrder{Detach: true}))
}

func (r durableShard) expectMustSuspend(e *storagev1.Execution, want bool) {
	r.t.Helper()
	if got := query.ReadAwaitedEntries(r.s, r.expectState(keys.ExecutionID(e), "leased"), nil, r.now).Status.MustSuspend; got != want {
		r.t.Fatalf("the worker is asked to suspend: %t, want %t", got, want)
	}
}

func TestAChildThatIsRequeuedWhileItsParentLingersReportsAsToASuspendedOne(t *testing.T) {
	endings := map[string]func(durableShard, *storagev1.Execution){
		"suspension": func(r durableShard, e *storagev1.Execution) { r.await(e, "ready", "approved") },
		"release":    func(r durableShard, e *storagev1.Execution) { r.report(e, "released", 0) },
	}
	for kind, change := range kindsOfParent {
		for ending, endAttempt := range endings {
			for _, progress := range []string{"ready", "leased", "succeeded"} {
				t.Run(kind+"/"+ending+"/"+progress, func(t *testing.T) {
					r, e := startOrder(t, change)
					r.must(writesUnder(e, durableChild("ship"), durableWait("approved", 0)))
					ship := r.leaseOnly()
					r.report(ship, "final", 0)
					r.expectMustSuspend(e, false)
					r.requeueByID(keys.ExecutionID(ship))
					r.expectMustSuspend(e, true)
					if progress != "ready" {
						ship = r.leaseOnly()
					}
					if progress == "succeeded" {
						r.succeedWith(ship, "label")
					}
					endAttempt(r, e)
					leases := r.leaseChildren()
					r.expectMustSuspend(leases[""], false)
					if progress != "succeeded" {
						r.write(leases[""], durableChild("ship"), "pending")
						r.succeedWith(cmp.Or(leases["ship"], ship), "label")
					}
					r.write(leases[""], durableChild("ship"), "done label")
				})
			}
		}
	}
}

func TestAStepThatWasRunningWhenAChildWasRequeuedKeepsItsFailure(t *testing.T) {
	r, e := startOrder(t, nil)
	r.write(e, durableChild("ship"), "pending")
	ship := r.leaseOnly()
	r.report(ship, "final", 0)
	r.requeueByID(keys.ExecutionID(ship))
	r.write(e, durableRun("refund", ""), "done")
	r.expectMustSuspend(e, false)
	r.report(e, "released", 0)
	r.write(r.leaseChildren()[""], durableChild("ship"), "failed")
}

func TestAParentThatCannotStartAgainIsNotAskedToSuspend(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) { c.Template.AtMostOnce = true })
	r.write(e, durableChild("ship"), "pending")
	ship := r.leaseOnly()
	r.report(ship, "final", 0)
	r.requeueByID(keys.ExecutionID(ship))
	r.expectMustSuspend(e, false)
}

func TestAChildIsRefusedRatherThanForgottenByItsLeasedParent(t *testing.T) {
	r, e := startOrder(t, nil)
	r.writeEach(e, entryNames("child", bound.MaxRequeuedChildren+1), durableChild)
	children := r.leaseAll()
	r.must(completeAll(children, storagev1.Outcome_OUTCOME_FAILED_FINAL))
	for _, child := range children[1:] {
		r.requeueByID(keys.ExecutionID(child))
	}
	r.expectRefusal(requeueWith(keys.ExecutionID(children[0]), nil), "try again")
	r.report(e, "released", 0)
	r.requeueByID(keys.ExecutionID(children[0]))
}

func TestTheFailedChildOfAParentThatIsOverRunsAgainOnlyIfItIsDetached(t *testing.T) {
	for name, end := range map[string]func(durableShard, *storagev1.Execution){
		"compensated and succeeded": func(r durableShard, e *storagev1.Execution) {
			r.write(e, durableRun("refund", ""), "done")
			r.succeedWith(e, "")
		},
		"cancelled": func(r durableShard, e *storagev1.Execution) {
			r.suspendOn(e, durableWait("approved", 0))
			r.cancelByID(keys.ExecutionID(e))
		},
		"removed": func(r durableShard, e *storagev1.Execution) {
			r.succeedWith(e, "")
			r.expectNoRowsAfter(20*bound.DayMS, keys.KindEnded)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, e := startOrder(t, nil)
			r.write(e, durableChild("ship"), "pending")
			ship := r.leaseOnly()
			r.report(ship, "final", 0)
			end(r, e)
			r.expectRefusal(requeueWith(keys.ExecutionID(ship), nil), "--detach")
			r.detach(keys.ExecutionID(ship))
			r.report(r.leaseOnly(), "final", 0)
			r.requeueByID(keys.ExecutionID(ship)) // it stays detached
		})
	}
}

// parentsWithRequeuedChildren returns the leases of parents, each of which has had its failed children requeued during the attempt.
func parentsWithRequeuedChildren(t *testing.T, parents, children int) (durableShard, []*storagev1.Execution) {
	t.Helper()
	r := durableShard{newOrderingShard(t)}
	for _, id := range entryNames("order", parents) {
		r.createJob(id, &storagev1.Schedule{}, nil)
	}
	leases := r.leaseAll()
	for _, e := range leases {
		r.writeEach(e, entryNames("child", children), durableChild)
		r.must(completeAll(r.leaseAll(), storagev1.Outcome_OUTCOME_FAILED_FINAL))
	}
	r.runTask(storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, &storagev1.Filter{})
	return r, leases
}

// releaseUntilRejoined releases the parents in one entry, and again those that are still asked to suspend. It returns how many each entry
// has released.
func (r durableShard) releaseUntilRejoined(parents []*storagev1.Execution) (released []int) {
	r.t.Helper()
	for len(parents) > 0 {
		if len(released) == 10 {
			r.t.Fatalf("the entries released %v parents, and some are still asked to suspend", released)
		}
		released = append(released, len(parents))
		r.must(completeAll(parents, storagev1.Outcome_OUTCOME_RELEASED))
		claim := &storagev1.Claim{ClaimId: "c", Worker: "w", LeaseMs: bound.HourMS}
		for _, e := range parents {
			_, key, _ := query.Find(r.s, keys.ExecutionID(e))
			claim.Picks = append(claim.Picks, key)
		}
		parents = slices.DeleteFunc(r.must(&storagev1.Command{Claim: claim}).Leases, func(e *storagev1.Execution) bool {
			if query.ReadAwaitedEntries(r.s, e, nil, r.now).Status.MustSuspend {
				return false
			}
			r.write(e, durableChild("child0"), "pending")
			return true
		})
	}
	return released
}

func TestOneEntryRejoinsABoundedNumberOfChildren(t *testing.T) {
	const fit = bound.MaxBatch / bound.MaxRequeuedChildren
	r, parents := parentsWithRequeuedChildren(t, fit+2, bound.MaxRequeuedChildren)
	if got, want := r.releaseUntilRejoined(parents), []int{fit + 2, 2}; !slices.Equal(got, want) {
		t.Errorf("the entries released %v parents, want %v", got, want)
	}
}

func TestOneEntryDoesNotScanTheLeasesForEveryParent(t *testing.T) {
	const n = 120 // each scan reads at least n leases, and n*n exceeds bound.MaxFindRows
	r, parents := parentsWithRequeuedChildren(t, n, 1)
	r.leaseAll()
	if got := r.releaseUntilRejoined(parents); len(got) < 2 {
		t.Errorf("the entries released %v parents, want some to be left for a later one", got)
	}
}
