package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func parallelSteps(names ...string) (steps []*storagev1.Step) {
	for _, name := range names {
		steps = append(steps, &storagev1.Step{Name: name})
	}
	return steps
}

// shardWithUnclaimedRun has the job j, whose steps are ready.
func shardWithUnclaimedRun(t *testing.T, steps ...string) orderingShard {
	r := newOrderingShard(t)
	r.createJob("j", &storagev1.Schedule{}, func(c *storagev1.CreateJob) {
		c.Template.Steps, c.Template.StartDeadlineMs = parallelSteps(steps...), bound.HourMS
	})
	r.fireAfter(0, 0)
	return r
}

func TestADebounceReplacesAnUnclaimedRun(t *testing.T) {
	for _, maxWait := range []int64{0, bound.MinuteMS} {
		r, payload := newOrderingShard(t), ""
		for i := range 3 {
			payload = fmt.Sprint(i, blobText)
			r.createJob("{k}", &storagev1.Schedule{}, func(c *storagev1.CreateJob) {
				c.DebounceKey, c.DebounceMaxWaitMs, c.Template.Payload, c.Template.Steps = "k", maxWait, []byte(payload), parallelSteps("a")
			})
			r.fireAfter(1000, 0)
		}
		r.runInOrder("a " + payload)
	}
}

func TestAnUnclaimedRunTakesNewSteps(t *testing.T) {
	for want, steps := range map[string][]*storagev1.Step{
		"b":   parallelSteps("b"),
		"c":   parallelSteps("c"),
		"b a": {{Name: "a", After: []string{"b"}}, {Name: "b", Queue: "other"}},
		"j":   nil,
	} {
		r := shardWithUnclaimedRun(t, "a", "b")
		r.must(updateOfTemplate(&storagev1.Template{Steps: steps, FairnessKey: "f"}, "steps", "fairness_key"))
		r.runInOrder(strings.Fields(want)...)
		r.expectState(r.executionOf("j"), "succeeded")
		r.expectNoRowsAfter(2*bound.DefaultRetentionMS, keys.KindRun, keys.KindStep)
	}
}

func TestAnUnclaimedRunTakesANewStartDeadlineButNoNewTime(t *testing.T) {
	r := shardWithUnclaimedRun(t, "a")
	reschedule := updateOfTemplate(nil, "schedule")
	reschedule.UpdateJob.Schedule = &storagev1.Schedule{DelayMs: 1000}
	r.expectRefusal(reschedule, "already due")
	r.must(updateOfTemplate(&storagev1.Template{StartDeadlineMs: 2 * bound.HourMS}, "start_deadline"))
	for _, want := range []string{"running", "expired"} {
		r.fireAfter(bound.HourMS, 0)
		r.expectState(r.executionOf("j"), want)
	}
}

func TestARunThatWasClaimedInTheSameEntryIsNotChanged(t *testing.T) {
	r, claim := shardWithUnclaimedRun(t, "a", "b"), &storagev1.Claim{ClaimId: "c", Worker: "w"}
	query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool { claim.Picks = append(claim.Picks, ref.Key); return false })
	r.entry(&storagev1.Command{Claim: claim}, updateOfTemplate(&storagev1.Template{Payload: []byte("new")}, "payload"))
	r.expectLeases("b")
}

func TestAnEntryChangesABoundedNumberOfSteps(t *testing.T) {
	var names []string
	for i := range bound.MaxSteps {
		names = append(names, fmt.Sprint("s", i))
	}
	r, update := shardWithUnclaimedRun(t, names...), updateOfTemplate(&storagev1.Template{Priority: 1}, "priority")
	r.entry(slices.Repeat([]*storagev1.Command{update}, 20)...)
	if applied := rows.ReadJob(r.s, "t", "j").Version - 1; applied != 3 {
		t.Errorf("one entry applied %d updates of %d steps", applied, bound.MaxSteps)
	}
	r.must(update)
}
