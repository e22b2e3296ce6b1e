package fsm

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// failWithChild has a step start a child that is due in a year, and fail. It returns the id of the child's execution.
func (r durableShard) failWithChild(step *storagev1.Execution) string {
	r.t.Helper()
	w := durableChild("ship")
	w.Child.Schedule.DelayMs = 365 * bound.DayMS
	child := r.write(step, w, "pending").ChildJobId
	r.report(step, "final", 0)
	return r.executionOf(child)
}

func TestTheChildOfAFailedStepIsCancelledWithTheRun(t *testing.T) {
	for name, stop := range map[string]func(r durableShard, run string){
		"cancel": func(r durableShard, run string) { r.cancelByID(run) },
		"delete": func(r durableShard, _ string) { r.deleteByID("order") },
	} {
		t.Run(name, func(t *testing.T) {
			r, step := startOrder(t, func(c *storagev1.CreateJob) {
				c.Template.Steps = []*storagev1.Step{
					{Name: "a"}, {Name: "b", After: []string{"a"}, When: storagev1.StepCondition_STEP_CONDITION_ALWAYS},
				}
			})
			child := r.failWithChild(step)
			r.expectLeases("b")
			r.expectState(child, "waiting")
			stop(r, query.RunID(step))
			r.expectEnd(child, "cancelled", "its parent has ended")
		})
	}
}

func TestTheChildOfAFailedStepRunsOnlyWhileTheStepCanContinue(t *testing.T) {
	for want, commands := range map[string][]func(run string) *storagev1.Command{
		"waiting": {func(run string) *storagev1.Command { return requeueWith(run, nil) }},
		"cancelled": {
			func(run string) *storagev1.Command {
				return requeueWith(run, &storagev1.DeadLetterOrder{RepeatSteps: []string{"only"}})
			},
			func(run string) *storagev1.Command {
				return &storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: []string{run}}}
			},
		},
	} {
		for _, command := range commands {
			r, step := startOrder(t, asOnlyStep)
			child := r.failWithChild(step)
			r.expectState(child, "waiting")
			r.must(command(query.RunID(step)))
			r.expectState(child, want)
		}
	}
}

func TestTheChildrenOfFailedItemsAreCancelledInBoundedSteps(t *testing.T) {
	const items = bound.MaxBatch + 10
	r, list := startOrder(t, func(c *storagev1.CreateJob) {
		c.Template.Steps = []*storagev1.Step{
			{Name: "list"}, {Name: "each", After: []string{"list"}, ForEach: "list", Parallelism: bound.MaxBatch},
		}
	})
	r.succeedWith(list, fmt.Sprint(items))
	var child string
	for leases := r.leaseAll(); len(leases) > 0; leases = r.leaseAll() {
		for i, e := range leases {
			if keys.ParseStep(e.Discriminator).Item == items-1 {
				child, leases = r.failWithChild(e), append(leases[:i], leases[i+1:]...)
				break
			}
		}
		r.must(completeAll(leases, storagev1.Outcome_OUTCOME_SUCCEEDED))
	}
	r.must(requeueWith(query.RunID(list), &storagev1.DeadLetterOrder{RepeatSteps: []string{"list"}}))
	r.expectState(child, "waiting")
	r.expectLeases("list")
	r.expectState(child, "cancelled")
}
