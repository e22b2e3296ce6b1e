package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func withFanOut(c *storagev1.CreateJob) {
	c.Template.Steps = []*storagev1.Step{
		{Name: "list"},
		{Name: "each", After: []string{"list"}, ForEach: "list", Parallelism: 2},
		{Name: "report", After: []string{"each"}, PayloadFrom: []string{"list"}, When: storagev1.StepCondition_STEP_CONDITION_ALWAYS},
	}
}

// newInterruptedShard has a run in the middle of a fan-out, and a sequence of the jobs a, b and c whose head is ready.
func newInterruptedShard(t *testing.T) orderingShard {
	r := newOrderingShard(t)
	r.createJob("run", &storagev1.Schedule{}, withFanOut)
	r.succeedWith(r.expectLeases("list")[0], "[1,2,3,4]")
	r.succeedWith(r.expectLeases("each 1", "each 2")[0], "")
	for _, id := range []string{"{s}a", "{s}b", "{s}c"} {
		r.createJob(id, &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Sequence = &storagev1.Sequence{Key: "k"} })
	}
	r.fireAfter(0, 0)
	return r
}

// finishWork completes all that can run, without verifying the rows. It returns the ids of the jobs other than workflows, in order.
func (sh repairShard) finishWork() (jobs []string) {
	for range 10 {
		sh.entry(&storagev1.Command{Advance: &storagev1.Advance{}}, sh.claim())
		for _, e := range sh.dependents(keys.KindLeased, bound.MaxBatch) {
			sh.do(reportCommand(&storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED}))
			if !rows.IsStep(e) {
				jobs = append(jobs, e.JobId)
			}
		}
	}
	return jobs
}

func TestNoSequenceOrRunHangsAfterAnyOfItsRowsIsLost(t *testing.T) {
	for i, key := range newInterruptedShard(t).s.keys {
		if !slices.Contains([]byte{keys.KindSequence, keys.KindRun, keys.KindStep, keys.KindHeld, keys.KindReady, keys.KindLeased}, key[0]) {
			continue
		}
		for _, how := range []string{"lost", "unreadable", "lost and not resolved at once"} {
			t.Run(fmt.Sprintf("row %d of kind %c %s", i, key[0], how), func(t *testing.T) {
				r := newInterruptedShard(t)
				sh := repairShard{r.recorder}
				if r.s.Delete([]byte(key)); how == "unreadable" {
					r.s.Set([]byte(key), []byte{0xFF})
				}
				isDerived := key[0] == keys.KindSequence && how != "unreadable"
				if d, _ := sh.repair(t); isDerived != (len(d.Losses) == 0) {
					t.Fatalf("the losses are %v", d.Losses)
				}
				var ran []string
				if how == "lost and not resolved at once" {
					ran = sh.finishWork()
				}
				sh.resolve(t)
				if ran = append(ran, sh.finishWork()...); !slices.IsSorted(ran) || len(ran) < 2 || key[0] == keys.KindSequence && len(ran) != 3 {
					t.Errorf("the sequence ran %q", ran)
				}
				r.expectNoRowsAfter(100*bound.DayMS, keys.KindSequence, keys.KindRun, keys.KindStep, keys.KindHeld, keys.KindReady, keys.KindLeased)
			})
		}
	}
}

func TestARunWithADamagedGraphStallsAndCanBeCancelled(t *testing.T) {
	r := newInterruptedShard(t)
	id := r.executionOf("run")
	run, key, _ := query.Find(r.s, id)
	run.Template.Steps[0].After = []string{"report"}
	r.s.Set(key, rows.EncodeNamed(run))
	sh := repairShard{r.recorder}
	sh.finishWork()
	r.expectState(id, "running")
	sh.do(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: id, Hint: key}})
	r.expectState(id, "cancelled")
}

func TestStepsFailIfTheResultThatTheyReadIsLost(t *testing.T) {
	r := newInterruptedShard(t)
	without(keys.KindStep, func(key, _ []byte) bool { return bytes.Contains(key, []byte(".list.")) })(r.s)
	repairShard{r.recorder}.finishWork()
	const want = "step each failed: the result of step list is lost; step report failed: the result of step list is lost"
	if e := r.expectState(r.executionOf("run"), "dead"); e.Error != want {
		t.Errorf("the run failed with %q", e.Error)
	}
}

func TestARunWithoutItsProgressCannotBeRequeued(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("run", &storagev1.Schedule{}, withFanOut)
	sh := repairShard{r.recorder}
	r.succeedWith(r.expectLeases("list")[0], "no list")
	sh.finishWork()
	without(keys.KindRun, anyRow)(r.s)
	item := sh.do(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{r.executionOf("run")}}}).Items[0]
	if item.Refusal == nil || !strings.Contains(item.Refusal.Message, "is lost") {
		t.Errorf("the requeue returned %+v", item)
	}
}

func TestARepairSeesWhatItsEntryHasDoneToARun(t *testing.T) {
	r := newInterruptedShard(t)
	without(keys.KindStep, anyRow)(r.s)
	discard, e := check.Diagnose(r.s).Losses[0].Row, r.dependents(keys.KindLeased, 1)[0]
	// The heartbeat reads the run's row. If that stayed in memory, the completion would write it again.
	r.entry(r.heartbeat(), &storagev1.Command{Repair: &storagev1.Repair{Rows: []*storagev1.RepairRow{discard}}},
		reportCommand(&storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED}))
	if firstRow(r.s, keys.KindRun, anyRow) {
		t.Error("the discarded row is back")
	}
}

func TestRepairRestoresTheWakesOfSequencesAndRuns(t *testing.T) {
	for _, forgetsTime := range []bool{false, true} {
		r := newInterruptedShard(t)
		r.leaseAll()
		done := &storagev1.Completions{}
		for _, e := range r.dependents(keys.KindLeased, bound.MaxBatch) {
			done.Items = append(done.Items, &storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED})
		}
		r.fullEntry(&storagev1.Command{Completions: done})
		everywhere(without(keys.KindTimer, timerOf(keys.TimerWake)))(r.s)
		changed(keys.KindRun, func(run *storagev1.Run) bool { run.WakeMs = 0; return forgetsTime })(r.s)
		if found := violationsOf(r.s); len(found) != 2 {
			t.Fatalf("found %v", found)
		}
		repairShard{r.recorder}.repair(t)
		r.expectLeases("each 4", "{s}b")
	}
}

func TestLostMembersAndItemsAreFoundWithinAnyMemoryLimit(t *testing.T) {
	r := newInterruptedShard(t)
	everywhere(without(keys.KindReady, anyRow))(r.s)
	for _, limit := range []int{1, check.MaxHashes} {
		found := map[string]int{}
		if check.Within(r.s, limit, func(v check.Violation) { found[v.Rule]++ }); found[check.RuleSequence] != 1 || found[check.RuleWorkflow] != 1 {
			t.Errorf("limit %d: found %v", limit, found)
		}
	}
}
