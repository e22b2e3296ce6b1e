package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func requeueWith(executionID string, order *storagev1.DeadLetterOrder) *storagev1.Command {
	return &storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{executionID}, Order: order}}
}

func adoptAndRepeat(executionID string, steps ...string) *storagev1.Command {
	return requeueWith(executionID, &storagev1.DeadLetterOrder{UseCurrentDefinition: true, RepeatSteps: steps})
}

func updateOfBilling(t *storagev1.Template, fields ...string) *storagev1.Command {
	return &storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: "billing", Fields: fields, Template: t}}
}

func (r orderingShard) editBillingSteps(edit func(*storagev1.Template)) {
	r.t.Helper()
	view, _ := query.GetJob(r.s, "t", "billing")
	edit(view.Job.Template)
	r.must(updateOfBilling(&storagev1.Template{Steps: view.Job.Template.Steps}, "steps"))
}

// failBilling returns a dead run of startBilling, and the second of its two items, which failed.
func failBilling(t *testing.T, schedule *storagev1.Schedule) (r orderingShard, runID string, failed *storagev1.Execution) {
	r = startBilling(t, func(c *storagev1.CreateJob) { c.Schedule = schedule })
	r.now += schedule.GetEvery().GetIntervalMs()
	runID = r.listItems(`["a","b"]`)
	items := r.expectLeases(`charge "a"`, `charge "b"`)
	r.succeedWith(items[0], "")
	r.report(items[1], "final", 0)
	r.runInOrder("alert")
	return r, runID, items[1]
}

func TestAFanOutOverAFailedStepIsSkippedAndNotEmpty(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Template.Steps[1].When = storagev1.StepCondition_STEP_CONDITION_ALWAYS })
	list := r.expectLeases("list")[0]
	r.report(list, "final", 0)
	r.runInOrder("alert")
	if e := r.expectState(query.RunID(list), "dead"); e.Error != "step list failed" {
		t.Errorf("the run has the error %q", e.Error)
	}
}

func TestAFailedItemKeepsItsIdAndGetsTheAdoptedSettings(t *testing.T) {
	for _, schedule := range []*storagev1.Schedule{{}, everyMinute()} {
		r, run, failed := failBilling(t, schedule)
		r.editBillingSteps(func(t *storagev1.Template) {
			t.Steps[1].Queue, t.Steps[1].AttemptTimeoutMs = "slow", bound.HourMS
			t.Steps[2] = &storagev1.Step{Name: "summary", After: []string{"charge"}}
			t.Steps = t.Steps[:3]
			slices.Reverse(t.Steps)
		})
		r.must(updateOfBilling(&storagev1.Template{FairnessKey: "other"}, "fairness_key"))
		order := &storagev1.DeadLetterOrder{UseCurrentDefinition: true, KeepSteps: []string{"charge"}}
		if notes := r.must(requeueWith(run, order)).Items[0].Notes; notes != nil {
			t.Errorf("the requeue warns: %v", notes)
		}
		e := r.expectLeases(`charge "b"`)[0]
		if keys.IdentityOf(e) != keys.IdentityOf(failed) || e.Template.Queue != "slow" || e.AttemptDeadlineMs != r.now+bound.HourMS || e.Template.FairnessKey != "other" {
			t.Errorf("the item ran as %v", e)
		}
		r.succeedWith(e, "")
		r.runInOrder("summary")
		r.expectState(run, "succeeded")
	}
}

func TestADefinitionThatContradictsASuccessNeedsThatStepRepeated(t *testing.T) {
	for reason, edit := range map[string]func(*storagev1.Template){
		"was removed or renamed":    func(t *storagev1.Template) { t.Steps = t.Steps[:1] },
		"now has another for_each":  func(t *storagev1.Template) { t.Steps[1].ForEach, t.Steps[1].Parallelism = "", 0 },
		"now has another condition": func(t *storagev1.Template) { t.Steps[1].When = storagev1.StepCondition_STEP_CONDITION_FAILED },
		`now comes after step "login"`: func(t *storagev1.Template) {
			t.Steps[1].After, t.Steps[3] = []string{"list", "login"}, &storagev1.Step{Name: "login"}
		},
	} {
		r, run, _ := failBilling(t, everyMinute())
		r.editBillingSteps(edit)
		r.expectRefusal(adoptAndRepeat(run), `step "charge" has succeeded for 1 of 2 items, but `+reason)
		r.expectRefusal(adoptAndRepeat(run, "chrage"), `no step "chrage"`)
		r.must(adoptAndRepeat(run, "charge"))
		for leases := r.leaseAll(); len(leases) > 0; leases = r.leaseAll() {
			if name := keys.ParseStep(leases[0].Discriminator).Name; name == "list" {
				t.Errorf("%s: step %s ran again", reason, name)
			}
			r.must(completeAll(leases, storagev1.Outcome_OUTCOME_SUCCEEDED))
		}
		r.expectState(run, "succeeded")
	}
}

func TestAStepThatIsRemovedAndAddedAgainGetsANewId(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Template.Steps = []*storagev1.Step{{Name: "a"}} })
	seen := map[keys.Identity]bool{}
	for _, next := range []string{"b", "a", "b", "a", "b"} {
		e := r.leaseAll()[0]
		if seen[keys.IdentityOf(e)] {
			t.Fatalf("%s was used twice", keys.ExecutionID(e))
		}
		seen[keys.IdentityOf(e)] = true
		r.report(e, "final", 0)
		r.editBillingSteps(func(t *storagev1.Template) { t.Steps[0].Name = next })
		r.requeueByID(query.RunID(e))
	}
}

func TestRepeatingAWideStepLeavesItsOldItemsToRetention(t *testing.T) {
	const items = 2 * bound.MaxBatch
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Template.Steps[1].Parallelism = bound.MaxParallelism })
	run := r.listItems(fmt.Sprint(items))
	for leases := r.leaseAll(); len(leases) > 0; leases = r.leaseAll() {
		r.must(completeAll(leases, storagev1.Outcome_OUTCOME_FAILED_FINAL))
	}
	before := len(r.s.keys)
	if r.must(adoptAndRepeat(run, "list")); len(r.s.keys) < before {
		t.Errorf("the requeue removed %d rows", before-len(r.s.keys))
	}
	r.listItems("1")
	r.runInOrder("charge 0", `report {"count":1}`)
	r.expectNoRowsAfter(5*bound.DayMS, keys.KindRun, keys.KindStep)
}

func TestTheLargePayloadsOfAnUpdatedDeadLetterSurviveAnUndeleteAndThenExpire(t *testing.T) {
	large := func(s string) string { return strings.Repeat(s, bound.InlinePayloadBytes+1) }
	for name, steps := range map[string][]*storagev1.Step{"billing": nil, "only": {{Name: "only"}}} {
		for _, mistake := range mistakes {
			r := startBilling(t, func(c *storagev1.CreateJob) { c.Template.Steps, c.Template.Payload = steps, []byte(large("a")) })
			r.report(r.expectLeases(name + " " + large("a"))[0], "final", 0)
			for _, s := range []string{"b", "c"} {
				r.must(updateOfBilling(&storagev1.Template{Queue: s, Payload: []byte(large(s))}, "payload", "queue"))
			}
			r.expectRows(keys.KindBlob, 2)
			parts := r.backUp()
			mistake(r)
			r.undelete("RESTORED", parts...)
			r.requeueByID(r.executionOf("billing"))
			r.housekeepAfter(2 * bound.DefaultDeadRetentionMS)
			r.expectRows(keys.KindBlob, 1)
			r.runInOrder(name + " " + large("c"))
			r.expectNoRowsAfter(2*bound.DefaultDeadRetentionMS, keys.KindBlob)
		}
	}
}
