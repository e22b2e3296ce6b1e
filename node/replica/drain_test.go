package replica

import (
	"errors"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/shard"
)

var errNoResult = errors.New("the command has no result yet")

// slowCommit is a cluster in which shard 1 has an entry in flight that needs the leader's own sync, because one follower is cut off.
type slowCommit struct {
	*cluster
	old, successor *member
	result         error
}

func startSlowCommit(t *testing.T) *slowCommit {
	s := &slowCommit{cluster: calmCluster(t, 16, 0), result: errNoResult}
	leader, followers := s.followers()
	s.old, s.successor = leader, followers[0]
	s.isolate(followers[1])
	leader.core.Suspect(followers[1].name, true)
	leader.core.Propose(shard.Command{Shard: 1, Command: request("in flight"), Done: func(_ result.Result, err error) { s.result = err }})
	s.runWithoutLeaderSync()
	if leader.core.replicas.byID[1].inflight == nil {
		t.Fatalf("no entry is in flight: %v", s.result)
	}
	return s
}

func (s *slowCommit) runWithoutLeaderSync() {
	for range 10 {
		s.turn(s.old)
		s.turn(s.successor)
		s.sync(s.successor)
		for len(s.wire) > 0 {
			s.deliver()
		}
	}
}

func (s *slowCommit) transfer() { s.old.core.TransferLeader(1, s.successor.core.replicas.byID[1].id) }

func TestATransferLetsTheEntryInFlightFinish(t *testing.T) {
	for name, begin := range map[string]func(*slowCommit){
		"transfer": (*slowCommit).transfer,
		"drain":    func(s *slowCommit) { s.old.core.DrainLeaders(func(error) {}) },
	} {
		t.Run(name, func(t *testing.T) {
			s := startSlowCommit(t)
			begin(s)
			s.runWithoutLeaderSync()
			for range 30 {
				s.round()
			}
			if s.result != nil || s.leader(1) != s.successor {
				t.Errorf("want a result and %s as the leader, got the error %v%s", s.successor.name, s.result, s.describe())
			}
		})
	}
}

func TestATransferStopsWaitingForAStalledEntry(t *testing.T) {
	s := startSlowCommit(t)
	for tick := range electionTicks / 2 {
		if !errors.Is(s.result, errNoResult) {
			t.Fatalf("the command ended after %d ticks: %v", tick, s.result)
		}
		s.transfer() // repeated requests do not prolong the wait
		s.tick()
		s.runWithoutLeaderSync()
	}
	if !errors.Is(s.result, ErrAmbiguous) {
		t.Errorf("the leader has not stepped down: %v", s.result)
	}
}

func TestWritesResumeWhenADelayedTransferTimesOut(t *testing.T) {
	c := calmCluster(t, 16, 0)
	leader, followers := c.followers()
	c.isolate(followers[0])
	c.propose(leader, 1)
	c.turn(leader)
	res := errNoResult
	leader.core.Propose(shard.Command{Shard: 1, Command: request("queued"), Done: func(_ result.Result, err error) { res = err }})
	for tick := range electionTicks + 2 {
		if tick < electionTicks-2 { // raft ignores the repetitions, so they must not hold back commands for longer
			leader.core.TransferLeader(1, followers[0].core.replicas.byID[1].id)
		}
		c.tick()
		for range 10 {
			c.round()
		}
	}
	if res != nil {
		t.Errorf("the queued command: %v", res)
	}
}
