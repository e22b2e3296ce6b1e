package sim

import (
	"context"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/shard/backend"
)

// A poll that begins while its node leads every shard must still get work after the leaderships have moved.
func TestWaitingPollFollowsLeadersThatMoveAway(t *testing.T) {
	playOn(t, 3, Config{Seed: 1, Quiet: true}, func(s *script) {
		first, next := s.nodes[0], s.nodes[1]
		s.moveLeadersTo(first)
		leased := false
		first.spawn(func() {
			leases, _ := first.routing.poller.Poll(context.Background(), backend.PollRequest{
				ClaimID: "claim", Worker: "w", Queues: []string{"q0"}, Max: 1, Wait: 30 * time.Second, FirstTry: true,
			})
			leased = len(leases) == 1
		})
		s.pass(10 * millisecond)
		s.moveLeadersTo(next)
		s.create("j", s.due(), longLease)
		if s.pass(200 * millisecond); !leased {
			t.Error("the job is ready and the worker is still waiting")
		}
	})
}

func (s *script) moveLeadersTo(n *node) {
	s.t.Helper()
	for _, shard := range s.shardIDs() {
		s.transfer(shard, n.store)
		s.until("the leadership has moved", func() bool { return s.leader(shard) == n })
	}
}
