package route

import (
	"context"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// successor has taken over a shard in which a claim already has leases, and responds to its polls with them.
type successor struct {
	Local
	leases []*storagev1.Execution
}

func (s successor) Poll(context.Context, backend.PollRequest) ([]*storagev1.Execution, error) {
	return s.leases, nil
}

func TestALeaseFromTwoLeadersIsReturnedOnce(t *testing.T) {
	first := &storagev1.Execution{Tenant: "t", JobId: "a", Fencing: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE}
	second := &storagev1.Execution{Tenant: "t", JobId: "b", Fencing: 2, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE}
	call := &pollCall{
		p:   &Poller{cfg: PollerConfig{Leaders: func() []string { return nil }}, local: successor{leases: []*storagev1.Execution{first.CloneVT(), second}}},
		ctx: t.Context(), req: &backend.PollRequest{Max: 5}, got: []*storagev1.Execution{first},
	}
	if err := call.askLocal(call.lacks(), 0, nil); err != nil || len(call.got) != 2 {
		t.Errorf("got the leases %v and the error %v, want two leases", call.got, err)
	}
}
