package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// startSequence creates the jobs {s}a, {s}b and {s}c in one sequence. The later ones have higher priorities.
func startSequence(t *testing.T, change func(*storagev1.CreateJob)) orderingShard {
	r := newOrderingShard(t)
	for i, id := range []string{"{s}a", "{s}b", "{s}c"} {
		r.createJob(id, &storagev1.Schedule{}, func(c *storagev1.CreateJob) {
			if c.Template.Sequence, c.Template.Priority = (&storagev1.Sequence{Key: "s"}), uint32(i); change != nil {
				change(c)
			}
		})
	}
	return r
}

func continueOnFailure(c *storagev1.CreateJob) { c.Template.Sequence.ContinueOnFailure = true }

func TestAHeadKeepsItsPositionWhileDelayedAndRetrying(t *testing.T) {
	r := startSequence(t, func(c *storagev1.CreateJob) {
		if c.JobId == "{s}a" {
			c.Schedule.DelayMs, c.Template.Retry.MaxAttempts = 1000, 2
		}
	})
	r.expectLeases()
	if e := r.expectState(r.executionOf("{s}c"), "blocked"); e.BlockedBy != "{s}a" {
		t.Errorf("blocked by %q", e.BlockedBy)
	}
	r.now += 1000
	r.report(r.expectLeases("{s}a")[0], "failed", 1000)
	r.expectLeases()
	r.now += 1000
	r.runInOrder("{s}a", "{s}b", "{s}c")
	r.expectNoRowsAfter(0, keys.KindSequence, keys.KindHeld)
}

// Case S2.
func TestADeadHeadNeverExpiresAndRunsFirstWhenRequeued(t *testing.T) {
	r := startSequence(t, nil)
	r.report(r.expectLeases("{s}a")[0], "final", 0)
	r.housekeepAfter(31 * bound.DayMS)
	if r.expectLeases(); r.m.Meta().StalledSequences != 1 {
		t.Errorf("%d sequences are stalled", r.m.Meta().StalledSequences)
	}
	r.requeueByID(r.executionOf("{s}a"))
	r.runInOrder("{s}a", "{s}b", "{s}c")
}

// Case S3.
func TestARequeuedJobRunsLastIfItsSequenceHasContinued(t *testing.T) {
	r := startSequence(t, continueOnFailure)
	r.report(r.expectLeases("{s}a")[0], "final", 0)
	r.requeueByID(r.executionOf("{s}a"))
	r.runInOrder("{s}b", "{s}c", "{s}a")
}

// Case S4.
func TestTheSuccessorOfADeletedHeadWaitsForItsLease(t *testing.T) {
	r := startSequence(t, nil)
	r.expectLeases("{s}a")
	r.deleteByID("{s}a")
	r.now += bound.HourMS - 1
	r.expectLeases()
	r.now++
	r.runInOrder("{s}b", "{s}c")
}

func TestPurgingOrDeletingADeadHeadAdvancesItsSequence(t *testing.T) {
	r := startSequence(t, nil)
	r.report(r.expectLeases("{s}a")[0], "final", 0)
	r.must(&storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: []string{r.executionOf("{s}a")}}})
	r.report(r.expectLeases("{s}b")[0], "final", 0)
	r.deleteByID("{s}b")
	r.runInOrder("{s}c")
	r.expectNoRowsAfter(31*bound.DayMS, keys.KindSequence)
	r.expectRows(keys.KindDead, 1)
}

func TestRestoredDeadLettersKeepTheirOrderHoweverTheyAreRequeued(t *testing.T) {
	r := startSequence(t, continueOnFailure)
	r.expectLeases("{s}a")
	r.restore(1000)
	r.release(storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS, r.now, 1)
	for _, id := range []string{"{s}c", "{s}b", "{s}a"} {
		r.expectLeases()
		r.requeueByID(r.executionOf(id))
	}
	r.runInOrder("{s}a", "{s}b", "{s}c")
}

func TestChangesThatWouldBreakASequenceAreRefused(t *testing.T) {
	r := startSequence(t, nil)
	r.report(r.expectLeases("{s}a")[0], "final", 0)
	other := &storagev1.Template{Queue: "other"}
	for _, cmd := range []*storagev1.Command{
		{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "{s}a", Discriminator: "now"}},
		{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: "{s}b", Fields: []string{"queue"}, Template: other}},
		{PutJob: &storagev1.PutJob{Job: &storagev1.CreateJob{Tenant: "t", JobId: "{s}b", Hash: []byte{2}, Template: other}}},
		{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{r.executionOf("{s}a")}, Order: &storagev1.DeadLetterOrder{Queue: "other"}}},
	} {
		r.expectRefusal(cmd, "a job in a sequence cannot be")
	}
}

func TestNoJobOfASequenceStartsWhileATaskDeletesIt(t *testing.T) {
	r := startSequence(t, nil)
	r.report(r.expectLeases("{s}a")[0], "final", 0)
	r.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: "d", Kind: storagev1.TaskKind_TASK_KIND_DELETE_JOBS, Filter: &storagev1.Filter{Tenant: "t"}}})
	for !r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "d", Limit: 1}}).Task.Finished {
		r.expectLeases()
	}
	r.expectNoRowsAfter(0, keys.KindSequence, keys.KindHeld)
}

func TestADeleteTaskSparesAJobThatGotItsLabelAfterTheTaskPassedIt(t *testing.T) {
	r := startSequence(t, nil)
	r.must(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: "d", Kind: deleteKind, Filter: &storagev1.Filter{Tenant: "t", Labels: []*storagev1.LabelSelector{{Key: "old", AnyValue: true}}},
	}})
	r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "d", Limit: 2}})
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "{s}b", Fields: []string{"labels"}, Labels: []*storagev1.KeyValue{{Key: "old"}},
	}})
	r.runInOrder("{s}a", "{s}b", "{s}c")
}
