package rpc

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestClaimReleasesALeaseWhosePayloadWentWithItsJob(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.create(&carillonv1.JobSpec{Id: "j", Schedule: in(0), Payload: make([]byte, 2000)})
	s.b.pass(1)
	req := &carillonv1.ClaimRequest{Worker: "w", ClaimId: "c", Queues: []string{"default"}}
	must(s.Claim(t.Context(), req))
	s.remove()
	if res := must(s.Claim(t.Context(), req)); len(res.Leases) != 0 || len(s.b.released) != 1 {
		t.Errorf("the repeated claim returned %d leases and released %d", len(res.Leases), len(s.b.released))
	}
}
