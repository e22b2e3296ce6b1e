package admission

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// sealedScene has just sealed shard 1, with 7 of 10 pending jobs, for the children 2 and 3.
func sealedScene() *quotaScene {
	s := newQuotaScene()
	s.established(1, 1)
	s.applied(1, []result.UsageRef{has(7, 0, true)})
	s.sealed(&storagev1.Split{Parent: 1, Heir: 2, Other: 3})
	return s
}

func TestAQuotaIsExactWhileTheChildrenOfASplitAreCounted(t *testing.T) {
	for _, order := range [][]uint32{{2, 3}, {3, 2}} {
		s := sealedScene()
		s.wantRoom(t, 3, "before the children are led")
		if reported := s.metered(s.now).Tenants; len(reported) != 1 || reported[0].Usage.PendingJobs != 7 {
			t.Errorf("other nodes are sent %v", reported)
		}
		s.established(2, 2)
		s.established(3, 2)
		s.applied(3, []result.UsageRef{has(-1, 0, false)})
		s.applied(2, []result.UsageRef{has(9, 0, false)})
		s.wantRoom(t, 2, "after one job has ended and two were created")
		for _, child := range order {
			s.applied(child, []result.UsageRef{has(4, 0, true)})
			s.wantRoom(t, 2, "after a count")
		}
		if len(s.split.tenants) != 0 {
			t.Error("the parent's usage outlasts the counts")
		}
	}
}

func TestAParentsUsageIsDroppedWhenAnotherNodeLeadsAChild(t *testing.T) {
	for leader, room := range map[string]int{"": 3, "here": 3, "there": 1000} {
		s := sealedScene()
		s.leaderOf = func(uint32) string { return leader }
		if err := s.readNew(); err != nil {
			t.Fatal(err)
		}
		s.wantRoom(t, room, "with the leader "+leader)
	}
}
