package fsm

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/undelete"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func outcomeOf(item result.Item) string {
	return strings.TrimPrefix(item.Undeleted.Outcome.String(), "UNDELETE_OUTCOME_")
}

func (r orderingShard) backUp() []*storagev1.SavedJob {
	r.now++
	return savedParts(r.t, r.s.clone(), &storagev1.Selection{Tenant: "t"})
}

// undelete restores parts one at a time. Each must have the wanted outcome, which a preview must predict.
func (r orderingShard) undelete(want string, parts ...*storagev1.SavedJob) {
	r.t.Helper()
	for _, part := range parts {
		c := undeleteCommand(part)
		preview := undelete.Preview(r.s, c.UndeleteJobs, r.now).Items[0].Undeleted
		if item := r.must(c).Items[0]; outcomeOf(item) != want || !proto.Equal(preview, item.Undeleted) {
			r.t.Fatalf("%s: got %v after the preview %v, want %s", part.JobId, item.Undeleted, preview, want)
		}
	}
}

func (r orderingShard) deleteAllJobs() {
	r.runTask(storagev1.TaskKind_TASK_KIND_DELETE_JOBS, &storagev1.Filter{Tenant: "t"})
}

func (r orderingShard) wipeTenant() {
	r.must(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Deleting: true}})
	r.runTask(storagev1.TaskKind_TASK_KIND_DELETE_TENANT, &storagev1.Filter{Tenant: "t"})
	r.must(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 2}})
}

var mistakes = map[string]func(orderingShard){"jobs": orderingShard.deleteAllJobs, "tenant": orderingShard.wipeTenant}

func TestUndeleteRunsOnlyWhatCannotHaveRun(t *testing.T) {
	for name, want := range map[string][2]string{"jobs": {"succeeded", "ready"}, "tenant": {"dead", "dead"}} {
		r := newOrderingShard(t)
		for id, delayMS := range map[string]int64{"ran": 100, "ready": 200, "due": 5000, "later": bound.HourMS} {
			r.createJob(id, &storagev1.Schedule{DelayMs: delayMS}, withLargePayload)
		}
		r.createJob("paused", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Paused = true })
		parts := r.backUp()
		r.succeedWith(r.fireAfter(1000, 1)[0], "")
		mistakes[name](r)
		r.now += 10_000
		r.undelete("RESTORED", parts...)
		r.undelete("PRESENT", parts...)
		r.fireAfter(0, 0)
		r.housekeepAfter(2 * bound.DayMS)
		for id, state := range map[string]string{"ran": want[0], "ready": want[1], "due": "ready", "later": "waiting"} {
			r.expectState(r.executionOf(id), state)
		}
		for _, part := range parts {
			if j := rows.ReadJob(r.s, "t", part.JobId); !proto.Equal(j, part.Job) {
				t.Errorf("%s: job %s is %v, want %v", name, part.JobId, j, part.Job)
			}
		}
	}
}

func TestUndeleteWaitsForTheDeletionAndItsWorkers(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", &storagev1.Schedule{}, nil)
	parts, e, kind := r.backUp(), r.expectLeases("a")[0], storagev1.TaskKind_TASK_KIND_DELETE_JOBS
	r.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: kind.String(), Kind: kind, Filter: &storagev1.Filter{Tenant: "t"}}})
	r.undelete("BUSY", parts...)
	r.deleteAllJobs()
	r.undelete("BUSY", parts...)
	r.report(e, "failed", 0)
	r.undelete("RESTORED", parts...)
	r.expectLeases()
	r.requeueByID(keys.ExecutionID(e))
	r.runInOrder("a")
}

func TestAJobTriggeredAfterItsBackupCanBeUndeletedTwiceWithoutATombstone(t *testing.T) {
	for _, outcome := range []storagev1.Outcome{storagev1.Outcome_OUTCOME_SUCCEEDED, storagev1.Outcome_OUTCOME_FAILED_FINAL} {
		r := newOrderingShard(t)
		r.createJob("a", &storagev1.Schedule{DelayMs: 30 * bound.DayMS}, func(c *storagev1.CreateJob) { c.Template.RetentionMs = 30 * bound.DayMS })
		parts := r.backUp()
		r.must(&storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "a", Discriminator: "d", Hash: []byte{1}}})
		r.must(completeAll(r.expectLeases("a"), outcome))
		for range 2 {
			r.deleteAllJobs()
			r.expectNoRowsAfter(2*bound.DayMS, keys.KindJob)
			r.undelete("RESTORED", parts...)
			parts = r.backUp()
		}
	}
}

func TestUndeleteNeverRunsAJobThatFinishedAndExpired(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.RetentionMs = bound.HourMS })
	pending := r.backUp()
	r.runInOrder("a")
	finished := r.backUp()
	r.housekeepAfter(3 * bound.HourMS)
	r.undelete("EXPIRED", pending...)
	r.expectNoRowsAfter(2*bound.DayMS, keys.KindJob)
	r.undelete("EXPIRED", finished...)
	r.undelete("RESTORED", pending...)
	r.expectState(r.executionOf("a"), "dead")
}

func TestUndeleteKeepsAPayloadThatWasReplacedAfterTheBackup(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", everyMinute(), withLargePayload)
	parts := r.backUp()
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: "a", Fields: []string{"payload"}, Template: &storagev1.Template{}}})
	r.deleteAllJobs()
	r.undelete("RESTORED", parts...)
	r.housekeepAfter(40 * bound.DayMS)
	r.expectRows(keys.KindBlob, 1)
}

func TestUndeleteInPartsCanBeInterruptedAndRepeated(t *testing.T) {
	const backlog = 300
	for name, mistake := range mistakes {
		r := newOrderingShard(t)
		r.createJob("a", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 10}}, nil)
		for range backlog / 100 {
			r.fireAfter(1000, 0)
		}
		parts := r.backUp()
		mistake(r)
		r.undelete("RESTORED", parts[0])
		r.undelete("RESTORED", parts...)
		r.undelete("PRESENT", parts...)
		r.fireAfter(0, 0)
		if meta := r.m.Meta(); len(parts) != 2 || meta.Ready+meta.Dead != backlog {
			t.Errorf("%s: %d parts gave %v", name, len(parts), meta)
		}
		r.expectRefusal(undeleteCommand(parts...), "more than 1000 rows")
	}
}

func TestUndeleteKeepsTheOrderOfASequence(t *testing.T) {
	for _, isOvertaken := range []bool{false, true} {
		r := startSequence(t, nil)
		parts := r.backUp()
		if r.deleteAllJobs(); isOvertaken {
			r.createJob("{s}new", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Sequence = &storagev1.Sequence{Key: "s"} })
		}
		if r.undelete("RESTORED", parts...); isOvertaken {
			r.runInOrder("{s}new")
			r.runTask(storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, nil)
		}
		r.runInOrder("{s}a", "{s}b", "{s}c")
	}
}

func TestUndeleteHoldsAJobWhoseKeyWasTaken(t *testing.T) {
	for _, key := range [][2]string{{"k", ""}, {"", "k"}} {
		r := newOrderingShard(t)
		create := func() {
			r.createJob(idhash.KeyPrefix("{k}", "q", key[0], key[1]), &storagev1.Schedule{DelayMs: 1000},
				func(c *storagev1.CreateJob) { c.UniqueKey, c.DebounceKey = key[0], key[1] })
		}
		create()
		parts := r.backUp()
		r.deleteAllJobs()
		create()
		r.undelete("RESTORED", parts...)
		r.expectState(r.executionOf(parts[0].JobId), "dead")
	}
}

func TestUndeletedWorkflowResumesAfterItsFinishedSteps(t *testing.T) {
	for _, mistake := range mistakes {
		r := startBilling(t, nil)
		run := r.listItems("[7]")
		parts := r.backUp()
		mistake(r)
		r.undelete("RESTORED", parts...)
		r.housekeepAfter(5 * bound.DayMS)
		r.requeueByID(run)
		r.runInOrder("charge 7", `report {"count":1}`)
		r.expectState(run, "succeeded")
	}
}

func TestUndeleteRespectsExactKeyLimitsAndRecreatedJobs(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", everyMinute(), func(c *storagev1.CreateJob) { c.Template.FairnessKey = "k" })
	parts := r.backUp()
	r.deleteAllJobs()
	r.must(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, ExactKeyLimits: true}})
	r.undelete("REFUSED", parts...)
	r.createJob("a", everyMinute(), nil)
	r.undelete("RECREATED", parts...)
}

func TestUndeleteHoldsARetryThatMayHaveBeenStartedEarly(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 2 })
	r.report(r.expectLeases("a")[0], "failed", bound.HourMS)
	parts, id := r.backUp(), r.executionOf("a")
	_, key, _ := query.Find(r.s, id)
	r.must(&storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: id, Hint: key}})
	r.runInOrder("a")
	r.wipeTenant()
	r.undelete("RESTORED", parts...)
	r.expectState(id, "dead")
}

func TestUndeleteHoldsAJobThatRanEarlyAndLeftNoRecord(t *testing.T) {
	for ageMS, want := range map[int64]string{bound.DayMS - 1: "dead", bound.DayMS: "waiting"} {
		r := newOrderingShard(t)
		r.createJob("a", &storagev1.Schedule{DelayMs: 30 * bound.DayMS}, func(c *storagev1.CreateJob) { c.Template.RetentionMs = bound.HourMS })
		r.housekeepAfter(2 * bound.DayMS)
		parts := r.backUp()
		r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: "t", JobId: "a", Fields: []string{"schedule"}, Schedule: &storagev1.Schedule{AtMs: r.now},
		}})
		r.runInOrder("a")
		r.expectNoRowsAfter(3*bound.HourMS, keys.KindJob)
		r.now = parts[0].SavedMs + ageMS // after a day, it looks like a deleted job whose tombstone has expired
		got := r.must(undeleteCommand(parts...)).Items[0].Undeleted
		r.expectState(r.executionOf("a"), want)
		if !strings.Contains(got.Reason, "no record of its deletion") {
			t.Errorf("after %d ms, the result is %v", ageMS, got)
		}
	}
}

func TestUndeleteReportsTheLostOccurrencesOfAChangedJob(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", everyMinute(), withLargePayload)
	parts := r.backUp()
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: "a", Fields: []string{"payload"}, Template: &storagev1.Template{}}})
	r.fireAfter(bound.MinuteMS, 0)
	r.deleteAllJobs()
	if got := r.must(undeleteCommand(parts...)).Items[0].Undeleted.Reason; !strings.Contains(got, "changed") || !strings.Contains(got, "do not run again") {
		t.Errorf("the reason is %q", got)
	}
}

func TestUndeleteAcceptsAHundredPayloadsOfDeadLetters(t *testing.T) {
	for payloads, want := range map[int]string{100: "RESTORED", 101: "REFUSED"} {
		r := newOrderingShard(t)
		r.createJob("a", everyMinute(), withLargePayload)
		parts := r.backUp()
		r.report(r.fireAfter(bound.MinuteMS, 1)[0], "failed", 0)
		for i := 1; i < payloads; i++ {
			r.entry(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
				Tenant: "t", JobId: "a", Fields: []string{"payload"}, Template: &storagev1.Template{Payload: make([]byte, bound.InlinePayloadBytes+1+i)},
			}})
		}
		r.deleteAllJobs()
		r.expectRows(keys.KindBlob, payloads)
		r.undelete(want, parts...)
	}
}

func TestUndeleteCopiesARunOf248Steps(t *testing.T) {
	for steps, want := range map[int]string{248: "", 249: "the steps"} {
		r := startBilling(t, func(c *storagev1.CreateJob) { c.Template.Steps[1].Parallelism = 1000 })
		r.listItems(fmt.Sprint(steps - 1))
		r.leaseAll()
		var got string
		err := undelete.Save(r.s, &storagev1.Selection{Tenant: "t"}, func(_ *storagev1.SavedJob, omitted []string) (bool, error) {
			got, _, _ = strings.Cut(strings.Join(omitted, ""), " of execution")
			return true, nil
		})
		if err != nil || got != want {
			t.Errorf("%d steps: omitted %q, want %q; error: %v", steps, got, want, err)
		}
	}
}

func TestUndeleteCopiesTheLargestPayloadAndRefusesALaterDeletion(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", &storagev1.Schedule{DelayMs: bound.HourMS}, func(c *storagev1.CreateJob) { c.Template.Payload = make([]byte, 1<<20) })
	parts := r.backUp()
	r.deleteByID("a")
	r.undelete("RESTORED", parts...)
	r.deleteByID("a")
	r.createJob("a", everyMinute(), nil)
	r.deleteByID("a")
	r.undelete("REFUSED", parts...)
}

func TestUndeleteLosesNothingOfAJobThatWasDeletedAgainBetweenItsParts(t *testing.T) {
	const backlog = 300
	r := newOrderingShard(t)
	r.createJob("a", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 10}}, nil)
	for range backlog / 100 {
		r.fireAfter(1000, 0)
	}
	parts := r.backUp()
	r.deleteAllJobs()
	r.undelete("RESTORED", parts[0])
	r.now++
	hints, _ := query.LiveExecutionKeys(r.s, "t", "a", bound.MaxBatch)
	r.must(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: "a", Hints: hints}})
	r.undelete("RESTORED", parts...)
	if meta := r.m.Meta(); meta.Ready+meta.Dead != backlog {
		t.Errorf("%d executions are ready and %d are held, want %d in all", meta.Ready, meta.Dead, backlog)
	}
}
