package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAnUndeletedJobKeepsItsJournalAndItsWait(t *testing.T) {
	for name, mistake := range mistakes {
		p := newPurchase(t, nil).awaitApproval()
		parts := p.backUp()
		mistake(p.orderingShard)
		p.undelete("RESTORED", parts...)
		p.expectLeases()
		if p.must(p.approval()); name == "tenant" { // a signal may have resumed it, so it was held
			p.requeueByID(p.id)
		}
		p.housekeepAfter(10 * bound.DayMS)
		p.expectReplay(approvedPurchase)
	}
}

func TestAnUndeletedJobReceivesASignalThatFollowedTheBackup(t *testing.T) {
	p := newPurchase(t, nil).awaitApproval()
	parts := p.backUp()
	p.must(p.approval())
	p.deleteAllJobs()
	p.undelete("RESTORED", parts...)
	p.expectReplay(approvedPurchase)
}

func TestAnUndeletedPausedJobKeepsItsEarlySignals(t *testing.T) {
	for _, mistake := range mistakes {
		r := newOrderingShard(t)
		r.createJob("order", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Paused = true })
		p := purchase{orderingShard: r, id: r.executionOf("order")}
		p.must(p.approval())
		parts := p.backUp()
		mistake(r)
		p.undelete("RESTORED", parts...)
		if found, _ := query.FindOneShot(p.s, "t", "order"); !found.Paused || !found.Execution.HasJournal {
			t.Errorf("found %+v", found)
		}
		p.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: "t", JobId: "order", Fields: []string{"state"}, State: storagev1.JobState_JOB_STATE_ACTIVE,
		}})
		p.expectReplay("approved")
	}
}

func TestAnUndeletedWorkflowKeepsTheJournalsOfItsSteps(t *testing.T) {
	for _, mistake := range mistakes {
		p := newPurchase(t, withFanOut).awaitApproval()
		parts := p.backUp()
		mistake(p.orderingShard)
		p.undelete("RESTORED", parts...)
		p.housekeepAfter(5 * bound.DayMS)
		p.requeueByID(p.executionOf("order"))
		p.expectReplay("charge approval:PENDING")
	}
}

func TestUndeleteWaitsUntilAnExpiredJournalIsRemoved(t *testing.T) {
	p := newPurchase(t, nil).awaitApproval()
	parts := p.backUp()
	p.deleteAllJobs()
	p.now += 10 * bound.DayMS
	p.undelete("BUSY", parts...)
	p.expectNoRowsAfter(0, keys.KindExtended)
	p.undelete("RESTORED", parts...)
	p.requeueByID(p.id)
	p.expectReplay("charge approval:PENDING")
}

func TestUndeleteHoldsAParentAndItsUnfinishedChildInEitherOrder(t *testing.T) {
	for _, mistake := range mistakes {
		for _, isChildFirst := range []bool{false, true} {
			p := newPurchase(t, nil)
			child := p.awaitShipment()
			parts := p.backUp()
			if mistake(p.orderingShard); isChildFirst {
				slices.Reverse(parts)
			}
			for i, item := range p.must(undeleteCommand(parts...)).Items {
				want := map[string]string{"order": "--forget", child: "its parent"}[parts[i].JobId]
				if item.Undeleted.HeldForReview != 1 || !strings.Contains(item.Undeleted.Reason, want) {
					t.Fatalf("%s: %v", parts[i].JobId, item.Undeleted)
				}
			}
			p.requeueByID(p.executionOf(child))
			p.runInOrder(child)
			p.requeueByID(p.id)
			p.expectReplay("charge ship:CANCELLED")
		}
	}
}
