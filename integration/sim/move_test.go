package sim

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestABacklogFollowsItsJobWhileTheLeaderCrashes(t *testing.T) {
	const runs = bound.MaxMovedExecutions + 30
	play(t, 2, func(s *script) {
		j := s.create("j", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 10, MaxRuns: runs}}, func(c *storagev1.CreateJob) {
			if c.Template.Queue = "q1"; s.cfg.Seed == 1 {
				c.Template.Steps = []*storagev1.Step{{Name: "only"}}
			}
		})
		expectAllIn := func(queue string) {
			s.pass(10 * second)
			ready := map[string]int{}
			query.ScanReady(s.leader(j.shard).rows(j.shard), nil, nil, func(ref result.ReadyRef) bool { ready[ref.Queue]++; return true })
			if ready[queue] != runs {
				s.t.Fatalf("the ready executions are %v, want %d in %s", ready, runs, queue)
			}
		}
		expectAllIn("q1")
		key, hash := s.crew.key()
		s.ask(j.shard, &storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: j.tenant, JobId: j.id, IdempotencyKey: key, Hash: hash, Fields: []string{"queue"}, Template: &storagev1.Template{Queue: "q0"},
		}})
		s.crashLeader(j.shard)
		expectAllIn("q0")
		s.succeeded(s.lease("a"))
	})
}
