package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAClaimThatPrecedesTheTimerOfAStartDeadlineExpiresTheRun(t *testing.T) {
	r := startBilling(t, func(c *storagev1.CreateJob) { c.Template.StartDeadlineMs = 1000 })
	r.fireAfter(0, 0)
	r.now += 1000
	claim := &storagev1.Claim{ClaimId: "c", Worker: "w"}
	query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool {
		claim.Picks = append(claim.Picks, ref.Key)
		return true
	})
	if leases := r.must(&storagev1.Command{Claim: claim}).Leases; len(leases) > 0 {
		t.Errorf("leased after the deadline: %v", leases)
	}
	r.expectState(r.executionOf("billing"), "expired")
}

func TestATaskThatCancelsARunCountsAsItsDryRunDoes(t *testing.T) {
	for _, dryRun := range []bool{true, false} {
		r := startBilling(t, nil)
		r.listItems("2")
		task := r.must(&storagev1.Command{StartTask: &storagev1.StartTask{
			Id: "task", Kind: cancelKind, Filter: &storagev1.Filter{Tenant: "t"}, DryRun: dryRun,
		}}).Task
		for !task.Finished {
			task = r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id, Limit: 1}}).Task
		}
		if task.DoneCount != 3 {
			t.Errorf("dry run: %t: counted %d executions, want the run and its 2 items", dryRun, task.DoneCount)
		}
	}
}
