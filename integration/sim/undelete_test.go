package sim

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/undelete"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAnUndeletedJobRunsOnceWhileLeadersCrash(t *testing.T) {
	play(t, 4, func(s *script) {
		j := s.create("j", &storagev1.Schedule{DelayMs: int64(s.cfg.Seed%2) * 20_000}, longLease)
		s.pass(second)
		c := &storagev1.UndeleteJobs{}
		err := undelete.Save(s.crew.leader(j.shard).rows(j.shard), &storagev1.Selection{Tenant: j.tenant}, func(part *storagev1.SavedJob, _ []string) (bool, error) {
			c.Items = append(c.Items, part.CloneVT())
			return true, nil
		})
		if err != nil {
			s.t.Fatal(err)
		}
		s.ask(j.shard, s.crew.remove(j)(s.crew.leader(j.shard)))
		undelete := &storagev1.Command{UndeleteJobs: c}
		s.crew.send(j.shard, undelete, ignore)
		s.pass(s.between(millisecond, 10*millisecond))
		s.crashLeader(j.shard)
		s.ask(j.shard, undelete)
		s.succeeded(s.lease("a"))
		if got := s.ask(j.shard, undelete).Items[0].Undeleted; got.Outcome != storagev1.UndeleteOutcome_UNDELETE_OUTCOME_PRESENT {
			s.t.Errorf("a repeated undelete returned %v", got)
		}
		if left := s.model.unfinished(); left != "" {
			s.t.Error(left)
		}
	})
}
