package fsm

import (
	"testing"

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
