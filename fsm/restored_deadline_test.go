package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// restoreAfterStartDeadline returns a shard at MaxLevel that was released at the given level, and the id of its one dead letter.
// That belongs to the job "a", has never started, and is past its start deadline of ten seconds.
func restoreAfterStartDeadline(t *testing.T, level uint32, schedule *storagev1.Schedule, steps ...*storagev1.Step) (restoredShard, string) {
	r := restoredShard{newRecorder(1, level), t}
	r.createJob("a", schedule, func(c *storagev1.CreateJob) { c.Template.StartDeadlineMs, c.Template.Steps = 10_000, steps })
	r.fireAfter(bound.MinuteMS, 0)
	r.restore(20_000)
	r.release(asDeadLetters, r.now, 10)
	r.must(raiseTo(bound.MaxLevel))
	return r, keys.ExecutionID(r.restoredDeadLetters()[0])
}

func TestRestoredOneShotJobKeepsItsStartDeadlineForTriggers(t *testing.T) {
	r, _ := restoreAfterStartDeadline(t, bound.MaxLevel, &storagev1.Schedule{DelayMs: bound.MinuteMS})
	r.must(&storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "a", Discriminator: "d", Hash: []byte{1}}})
	if ready := r.m.Meta().Ready; ready != 1 {
		t.Fatalf("%d executions are ready, want the triggered one", ready)
	}
	r.fireAfter(10_000, 0)
	if r.m.Meta().Ready != 0 {
		t.Error("the triggered execution is still ready at its start deadline")
	}
}

func TestStartDeadlineDoesNotExpireARequeuedDeadLetter(t *testing.T) {
	dueBeforeBackup, dueAfterBackup := &storagev1.Schedule{DelayMs: bound.MinuteMS}, &storagev1.Schedule{DelayMs: bound.MinuteMS + 1000}
	steps := []*storagev1.Step{{Name: "only"}}
	for name, c := range map[string]struct {
		releaseLevel uint32
		schedule     *storagev1.Schedule
		steps        []*storagev1.Step
	}{
		"one-shot job":                {bound.MaxLevel, dueBeforeBackup, nil},
		"recurring job":               {bound.MaxLevel, everyMinute(), nil},
		"released before the upgrade": {3, everyMinute(), nil},
		"run that had not begun":      {bound.MaxLevel, dueAfterBackup, steps},
		"run with an unclaimed step":  {bound.MaxLevel, dueBeforeBackup, steps},
	} {
		t.Run(name, func(t *testing.T) {
			for _, adopts := range []bool{false, true} {
				r, id := restoreAfterStartDeadline(t, c.releaseLevel, c.schedule.CloneVT(), c.steps...)
				r.must(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{
					ExecutionIds: []string{id}, Order: &storagev1.DeadLetterOrder{UseCurrentDefinition: adopts},
				}})
				r.fireAfter(1000, 0)
				if leases := (orderingShard{r}).leaseAll(); len(leases) != 1 {
					t.Errorf("use_current_definition=%t: got %d leases; outcomes: %s", adopts, len(leases), r.outcomes("a"))
				}
			}
		})
	}
}

func TestOnlyAChangedStartDeadlineAppliesAfterARequeue(t *testing.T) {
	for field, want := range map[string]string{"priority": "60 ready", "start_deadline": "60 expired"} {
		r, id := restoreAfterStartDeadline(t, bound.MaxLevel, &storagev1.Schedule{DelayMs: bound.MinuteMS})
		r.must(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{id}}})
		r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: "t", JobId: "a", IdempotencyKey: "k", Hash: []byte{1}, Fields: []string{field},
			Template: &storagev1.Template{Priority: 1, StartDeadlineMs: bound.MinuteMS},
		}})
		r.fireAfter(bound.MinuteMS, 0)
		r.expectOutcomes("a", want)
	}
}
