package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAReadyJobThatIsGivenStepsBecomesARun(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("job", &storagev1.Schedule{}, nil)
	r.fireAfter(0, 0)
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "job", Fields: []string{"steps"}, Template: &storagev1.Template{Steps: []*storagev1.Step{{Name: "only"}}},
	}})
	r.runInOrder("only")
	r.expectState(r.executionOf("job"), "succeeded")
}

func TestATaskThatDeletesARunningWorkflowStopsItsWorkers(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("job", &storagev1.Schedule{}, withFanOut)
	step := r.expectLeases("list")[0]
	r.runTask(storagev1.TaskKind_TASK_KIND_DELETE_JOBS, &storagev1.Filter{Tenant: "t"})
	if !r.expectState(keys.ExecutionID(step), "leased").CancelRequested {
		t.Error("the task has finished, but the worker was not asked to stop")
	}
	r.createJob("job", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Hash = []byte("another") })
	r.report(step, "failed", 0)
	r.expectState(query.RunID(step), "cancelled")
}
