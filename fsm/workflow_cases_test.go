package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// startBilling creates a workflow that lists, charges two items at a time, reports, and alerts after a failure.
func startBilling(t *testing.T, change func(*storagev1.CreateJob)) orderingShard {
	r := newOrderingShard(t)
	r.createJob("billing", &storagev1.Schedule{}, func(c *storagev1.CreateJob) {
		c.Template.Steps = []*storagev1.Step{
			{Name: "list"},
			{Name: "charge", After: []string{"list"}, ForEach: "list", Parallelism: 2},
			{Name: "report", After: []string{"charge"}, PayloadFrom: []string{"charge"}, Queue: "mail"},
			{Name: "alert", After: []string{"report"}, When: storagev1.StepCondition_STEP_CONDITION_FAILED},
		}
		if change != nil {
			change(c)
		}
	})
	return r
}

// listItems runs the first step with the given result, and returns the id of its run.
func (r orderingShard) listItems(items string) (runID string) {
	r.t.Helper()
	list := r.expectLeases("list")[0]
	r.succeedWith(list, items)
	return query.RunID(list)
}

// Case W3.
func TestAnEmptyFanOutSucceedsWithACountOfZero(t *testing.T) {
	for _, items := range []string{"[]\n", "0", "null", " null\n", "", " \t\r\n"} {
		r := startBilling(t, nil)
		run := r.listItems(items)
		r.succeedWith(r.expectLeases(`report {"count":0}`)[0], "sent")
		if e := r.expectState(run, "succeeded"); string(e.Result) != "sent" {
			t.Errorf("the run returned %q", e.Result)
		}
	}
}

// Case W4.
func TestARequeuedRunRepeatsOnlyTheFailedItemWithItsOriginalDefinition(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Schedule = everyMinute() })
	r.now += bound.MinuteMS
	run := r.listItems(`["a", {"b": [1,2]} ,3]`)
	items := r.expectLeases(`charge "a"`, `charge {"b": [1,2]}`)
	r.succeedWith(items[0], "")
	r.report(items[1], "final", 0)
	r.runInOrder("charge 3", "alert")
	if e := r.expectState(run, "dead"); e.Error != "step charge failed for 1 of 3 items: item 1" || r.m.Meta().Dead != 1 {
		t.Errorf("%d dead letters; the run has the error %q", r.m.Meta().Dead, e.Error)
	}
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "billing", Fields: []string{"steps"}, Template: &storagev1.Template{Steps: []*storagev1.Step{{Name: "new"}}},
	}})
	r.expectRefusal(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{keys.ExecutionID(items[1])}}}, "id of its run")
	r.expectRefusal(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{
		ExecutionIds: []string{run}, Order: &storagev1.DeadLetterOrder{HasPayload: true, KeepSteps: []string{"charge"}},
	}}, "original definition")

	r.resumeKeeping(run, "charge")
	again := r.expectLeases(`charge {"b": [1,2]}`)[0]
	if keys.ExecutionID(again) != keys.ExecutionID(items[1]) || again.Attempt != 2 {
		t.Errorf("the item ran again as attempt %d of %s", again.Attempt, keys.ExecutionID(again))
	}
	r.succeedWith(again, "")
	r.runInOrder(`report {"count":3}`)
	r.expectState(run, "succeeded")
	r.now += bound.MinuteMS
	r.runInOrder("new")
}

// Case W5.
func TestOverlapSkipsAnOccurrenceBetweenSteps(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Schedule, c.Overlap = everyMinute(), storagev1.Overlap_OVERLAP_SKIP })
	r.now += bound.MinuteMS
	r.listItems("1")
	r.now += bound.MinuteMS
	r.runInOrder("charge 0", `report {"count":1}`)
	r.expectOutcomes("billing", "60 succeeded, 120-120 skipped_overlap x1, 180-180 waiting x1")
}

// Case W6.
func TestACancelledRunStartsNothingMoreAndLeavesNoRows(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Template.Steps[1].Parallelism, c.Template.Retry.MaxAttempts = 3, 5 })
	run := r.listItems("100")
	items := r.expectLeases("charge 0", "charge 1", "charge 2")
	r.beatWithLogs(items[0], logLines(1, 3, 10))
	r.succeedWith(items[0], "")
	r.report(items[1], "failed", 1000)
	if item := r.cancelByID(run); !item.CancelRequested {
		t.Errorf("the cancellation returned %+v", item)
	}
	r.expectState(keys.ExecutionID(items[1]), "cancelled")
	r.expectLeases()
	r.expectState(run, "running")
	if r.beatWithLogs(items[2], nil); !r.expectState(keys.ExecutionID(items[2]), "leased").CancelRequested {
		t.Error("the worker was not asked to stop")
	}
	r.report(items[2], "failed", 0)
	r.expectState(run, "cancelled")
	r.expectLeases()
	r.expectNoRowsAfter(5*bound.DayMS, keys.KindRun, keys.KindStep, keys.KindHeld, keys.KindEnded, keys.KindAttemptLog, keys.KindExpiry)
}

// The bounds of case W2. Package integration runs it across a failover and a split.
func TestEntriesStayBoundedInAWideRun(t *testing.T) {
	const steps, items = 3, bound.MaxParallelism
	r := startBilling(t, func(c *storagev1.CreateJob) {
		c.Template.Steps = c.Template.Steps[:1]
		for i := range steps {
			c.Template.Steps = append(c.Template.Steps, &storagev1.Step{Name: fmt.Sprint(i), After: []string{"list"}, ForEach: "list", Parallelism: items})
		}
	})
	run := r.listItems(fmt.Sprint(items))
	for i, outcome := range []storagev1.Outcome{storagev1.Outcome_OUTCOME_FAILED_FINAL, storagev1.Outcome_OUTCOME_SUCCEEDED} {
		if i > 0 {
			r.requeueByID(run)
		}
		total := 0
		for leases := r.leaseAll(); len(leases) > 0; leases = r.leaseAll() {
			total += len(r.must(completeAll(leases, outcome)).Items)
		}
		if total != steps*items {
			t.Fatalf("%d items ran", total)
		}
	}
	r.expectState(run, "succeeded")
	rows.Each(r.s, []byte{keys.KindEvent}, func(record *storagev1.EventRecord) {
		changed := map[string]bool{}
		for _, ev := range record.Events {
			changed[ev.Discriminator] = true
		}
		if len(changed) > bound.MaxBatch {
			t.Errorf("entry %d changed %d executions", record.Index, len(changed))
		}
	})
	before := len(r.s.keys)
	if r.housekeepAfter(5 * bound.DayMS); before-len(r.s.keys) > bound.MaxBatch+2 { // the job and the run's history
		t.Errorf("one entry removed %d rows", before-len(r.s.keys))
	}
	r.expectNoRowsAfter(0, keys.KindRun, keys.KindStep)
}

func TestInvalidItemsFailTheStep(t *testing.T) {
	for items, want := range map[string]string{
		"a b c": "is neither a JSON array", `{"a":1}`: "is neither a JSON array", "null null": "is neither a JSON array",
		fmt.Sprint(bound.MaxRunItems + 1):                          "would give the run more than 100000 items",
		string(truncate.Middle([]byte("[1"), []byte("2]"), 1<<20)): "was truncated",
		string(truncate.Unavailable("not JSON")):                   "could not be encoded",
	} {
		r := startBilling(t, nil)
		run := r.listItems(items)
		r.runInOrder("alert")
		if e := r.expectState(run, "dead"); !strings.HasPrefix(e.Error, "step charge failed: the result of step list "+want) {
			t.Errorf("%q gives the error %q", items, e.Error)
		}
	}
	r := startBilling(t, nil)
	r.listItems(fmt.Sprint(bound.MaxRunItems))
	r.expectLeases("charge 0", "charge 1")
}

func TestSeveralResultsArePassedAsOneObjectOfLimitedSize(t *testing.T) {
	longest := strings.Repeat("1", bound.MaxStepInputBytes-len(`{"a":,"b":null}`))
	for output, wantError := range map[string]string{longest + "\n": "", longest + "1": "makes the input larger", "text": "step a is not JSON"} {
		r := startBilling(t, func(c *storagev1.CreateJob) {
			both := []string{"a", "b"}
			c.Template.Steps = []*storagev1.Step{
				{Name: "join", After: both, PayloadFrom: both, When: storagev1.StepCondition_STEP_CONDITION_ALWAYS}, {Name: "a"}, {Name: "b"},
			}
		})
		roots := r.expectLeases("a", "b")
		r.report(roots[1], "final", 0)
		if r.succeedWith(roots[0], output); wantError == "" {
			r.runInOrder(`join {"a":` + longest + `,"b":null}`)
		} else if e := r.expectState(query.RunID(roots[0]), "dead"); !strings.Contains(e.Error, wantError) {
			t.Errorf("got the error %q, want %q", e.Error, wantError)
		}
	}
}

func TestAStepInheritsALargePayload(t *testing.T) {
	payload := strings.Repeat("x", bound.InlinePayloadBytes+1)
	startBilling(t, func(c *storagev1.CreateJob) { c.Template.Payload = []byte(payload) }).expectLeases("list " + payload)
}

func TestARunExpiresUnlessAStepStartsBeforeItsDeadline(t *testing.T) {
	withDeadline := func(c *storagev1.CreateJob) { c.Template.StartDeadlineMs = 1000 }
	r := startBilling(t, withDeadline)
	r.fireAfter(0, 0)
	r.now += 1000
	r.expectLeases()
	r.expectState(r.executionOf("billing"), "expired")

	r = startBilling(t, withDeadline)
	r.listItems("1")
	r.now += 1000
	r.runInOrder("charge 0", `report {"count":1}`)
}

func TestARestoredRunIsOneDeadLetterThatResumes(t *testing.T) {
	r := startBilling(t, nil)
	run := r.listItems("4")
	r.succeedWith(r.expectLeases("charge 0", "charge 1")[0], "")
	r.restore(1000)
	r.release(storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS, r.now, 1)
	if r.expectLeases(); len(r.restoredDeadLetters()) != 1 {
		t.Fatalf("dead letters: %v", r.restoredDeadLetters())
	}
	r.requeueByID(run)
	r.must(completeAll(r.expectLeases("charge 1", "charge 2"), storagev1.Outcome_OUTCOME_SUCCEEDED))
	r.runInOrder("charge 3", `report {"count":4}`)
	r.expectState(run, "succeeded")
}

// A replica with an older binary knows neither, and so writes nothing for them.
func TestStepIdsAndNewGaugesAreRefusedBelowTheirLevel(t *testing.T) {
	const id = "t~j~1~w~1~hash.list.0"
	s := newMemState()
	results, _ := Open(1, s).Apply(s, 1, &storagev1.Entry{Term: 1, StampMs: epochMS, Commands: []*storagev1.Command{
		{LeaderStart: &storagev1.LeaderStart{Term: 1}}, raiseTo(bound.WorkflowLevel - 1),
		{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{ExecutionId: id, Fencing: 1}}}},
		{PurgeDead: &storagev1.PurgeDead{ExecutionIds: []string{id}, RequestId: "r"}},
		{Repair: &storagev1.Repair{Recount: &storagev1.Recount{Counters: []*storagev1.CounterCorrection{{Name: "blocked", Counted: 1}}}}},
	}})
	if results[4].Refusal == nil {
		t.Error("the gauge was repaired")
	}
	for _, res := range results[2:4] {
		if refusal := res.Items[0].Refusal; refusal.Code != result.InvalidArgument {
			t.Errorf("got %+v", refusal)
		}
	}
}

func TestStepsHaveTheSameIdsAfterARestoreAsInTheOldCluster(t *testing.T) {
	old, r := startBilling(t, nil), startBilling(t, nil)
	run := old.listItems("1")
	r.expectLeases("list")
	r.restore(1000)
	r.release(storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS, r.now, 1)
	r.requeueByID(run)
	r.listItems("1")
	if got, want := keys.ExecutionID(r.expectLeases("charge 0")[0]), keys.ExecutionID(old.expectLeases("charge 0")[0]); got != want {
		t.Errorf("the item is %s, but was %s", got, want)
	}
}

func TestAnAdvanceStartsOnlyAFewLargeWorkflows(t *testing.T) {
	const jobs = 20
	r := newOrderingShard(t)
	for i := range jobs {
		r.createJob(fmt.Sprint(i), &storagev1.Schedule{}, func(c *storagev1.CreateJob) {
			c.Template.Steps = []*storagev1.Step{{Name: "large", HasPayload: true, Payload: make([]byte, 250<<10)}}
		})
	}
	if res := r.must(&storagev1.Command{Advance: &storagev1.Advance{}}); res.Fired != 4 || !res.MoreDue {
		t.Errorf("one entry started %d runs", res.Fired)
	}
	if n := len(r.leaseAll()); n != jobs {
		t.Errorf("%d runs started in all", n)
	}
}

func TestAnOverlapPolicyCanBeAddedDuringAFanOutAndCancelsATriggeredRun(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) {
		c.Schedule, c.Template.Steps[1].Parallelism = everyMinute(), 2*bound.MaxAdoptedExecutions
	})
	r.must(&storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "billing", Discriminator: "now"}})
	run := r.listItems("1000")
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "billing", Fields: []string{"overlap", "strict_overlap"}, Overlap: storagev1.Overlap_OVERLAP_CANCEL_RUNNING, StrictOverlap: true,
	}})
	r.now += bound.MinuteMS
	r.expectLeases("list")
	r.expectState(run, "cancelled")
}

func TestAnOverlapPolicyCancelsAllRunsThatWereTriggeredTogether(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Schedule = everyMinute() })
	var runs []string
	for _, name := range []string{"a", "b"} {
		runs = append(runs, r.must(&storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "billing", Discriminator: name}}).ExecutionID)
	}
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "billing", Fields: []string{"overlap", "strict_overlap"}, Overlap: storagev1.Overlap_OVERLAP_CANCEL_RUNNING, StrictOverlap: true,
	}})
	r.now += bound.MinuteMS
	r.leaseAll()
	for _, run := range runs {
		r.expectState(run, "cancelled")
	}
}

func TestADrainingQueueCountsFutureStepsAndRefusesNewOnes(t *testing.T) {
	for want, schedule := range map[query.QueueLeft]*storagev1.Schedule{{Waiting: 1}: {DelayMs: 1000}, {Recurring: 1}: everyMinute()} {
		r := startBilling(t, func(c *storagev1.CreateJob) { c.Schedule = schedule })
		r.must(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "mail", Version: 1, Draining: true}})
		var got query.QueueLeft
		if query.CountLeft(r.s, map[string]*query.QueueLeft{"mail": &got}, func(int) bool { return false }); got != want {
			t.Errorf("the queue has %+v left, want %+v", got, want)
		}
		moveTo := func(queue string) *storagev1.Command {
			return &storagev1.Command{UpdateJob: &storagev1.UpdateJob{
				Tenant: "t", JobId: "billing", Fields: []string{"steps"}, Template: &storagev1.Template{Steps: []*storagev1.Step{{Name: "new", Queue: queue}}},
			}}
		}
		r.must(moveTo("mail"))
		r.must(moveTo("other"))
		r.expectRefusal(moveTo("mail"), `step "new"`)
	}
}

func TestADebounceThatSupersedesRetriesCancelsARunningWorkflow(t *testing.T) {
	r := newOrderingShard(t)
	var runIDs []string
	for range 2 {
		r.createJob("{k}", &storagev1.Schedule{}, func(c *storagev1.CreateJob) {
			c.DebounceKey, c.SupersedeRetries, c.Template.Retry.MaxAttempts, c.Template.Steps = "k", true, 2, []*storagev1.Step{{Name: "index"}}
		})
		step := r.expectLeases("index")[0]
		r.report(step, "failed", 1000)
		runIDs = append(runIDs, query.RunID(step))
	}
	r.expectState(runIDs[0], "cancelled")
	r.expectState(runIDs[1], "running")
}
