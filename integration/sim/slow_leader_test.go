package sim

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// slowdown makes a node slow until end is called.
type slowdown struct {
	name  string
	begin func(n *node) (end func())
}

func starved(runMS, periodMS int64) slowdown {
	return slowdown{fmt.Sprintf("CPU for %d ms of %d", runMS, periodMS), func(n *node) func() {
		lasts := true
		n.starve(runMS*millisecond, periodMS*millisecond, func() bool { return lasts })
		return func() { lasts = false }
	}}
}

func slowDisk(syncMS int64) slowdown {
	return slowdown{fmt.Sprintf("syncs of %d ms", syncMS), func(n *node) func() {
		n.slowSync = syncMS * millisecond
		return func() { n.slowSync = 0 }
	}}
}

// playLedByFirst plays a script on three nodes with steady writes to two shards, which the first node leads.
func playLedByFirst(t *testing.T, name string, test func(s *script)) {
	for seed := range uint64(2) {
		t.Run(fmt.Sprintf("%s, seed %d", name, seed), func(t *testing.T) {
			playOn(t, 3, Config{Seed: seed, Quiet: true}, func(s *script) {
				s.pass(second)
				s.moveLeadersTo(s.nodes[0])
				s.keepWriting()
				s.pass(s.between(second, 2*second))
				test(s)
			})
		})
	}
}

// keepWriting has every leader propose a command five times a second.
func (s *script) keepWriting() {
	s.after(200*millisecond, s.keepWriting)
	for _, shard := range s.shardIDs() {
		for _, n := range s.nodes {
			if n.leads(shard) {
				n.after(1, func() {
					n.propose(shard, &storagev1.Command{Housekeep: &storagev1.Housekeep{}}, func(result.Result, error) {})
					n.poke()
				})
			}
		}
	}
}

// leadCount returns how many shards a node leads.
func (s *script) leadCount(n *node) int {
	return len(slices.DeleteFunc(slices.Clone(s.shardIDs()), func(shard uint32) bool { return !n.leads(shard) }))
}

// awaitReplaced requires that other nodes lead all shards within five seconds.
func (s *script) awaitReplaced(slow *node) {
	s.t.Helper()
	began := s.now
	s.until("other nodes lead", func() bool {
		return !slices.ContainsFunc(s.shardIDs(), func(shard uint32) bool {
			return !slices.ContainsFunc(s.nodes, func(n *node) bool { return n != slow && n.leads(shard) })
		})
	})
	s.t.Logf("%s was replaced after %d ms", slow.name, (s.now-began)/millisecond)
	if s.now-began > 5*second {
		s.t.Error("want at most 5 s")
	}
}

// electionsIn lets time pass, and returns how many leaders were elected meanwhile.
func (s *script) electionsIn(length int64) int {
	s.t.Helper()
	before := s.report.Counts[Elected]
	s.pass(length)
	return s.report.Counts[Elected] - before
}

func (s *script) expectNoElections(length int64) {
	s.t.Helper()
	if elections := s.electionsIn(length); elections > 0 {
		s.t.Errorf("%d leaders were elected in %d s", elections, length/second)
	}
}

func TestASlowLeaderHandsOver(t *testing.T) {
	for _, slow := range []slowdown{
		starved(30, 630), starved(30, 400), starved(50, 950), slowDisk(150), slowDisk(400), slowDisk(1200), slowDisk(14_000),
	} {
		playLedByFirst(t, slow.name, func(s *script) {
			slow.begin(s.nodes[0])
			s.awaitReplaced(s.nodes[0])
			s.expectNoElections(10 * second)
		})
	}
}

// The stalled leader's heartbeats make each follower forget its suspicion before the other would vote for it.
func TestAStalledLeaderHandsOverIfItsFollowersNoticeAtDifferentTimes(t *testing.T) {
	playLedByFirst(t, "late follower", func(s *script) {
		slowDisk(14_000).begin(s.nodes[0])
		s.after(1400*millisecond, func() { s.nodes[2].freeze(900 * millisecond) })
		s.awaitReplaced(s.nodes[0])
	})
}

func TestNodesThatAreAllStarvedKeepTheirLeaders(t *testing.T) {
	for _, slow := range []slowdown{starved(30, 400), starved(30, 630), starved(50, 800)} {
		playLedByFirst(t, slow.name, func(s *script) {
			for _, n := range s.nodes {
				s.after(s.between(1, 300*millisecond), func() { s.after(30*second, slow.begin(n)) })
			}
			s.expectNoElections(45 * second)
		})
	}
}

func TestNodesWhoseDisksAreAllSlowKeepTheirLeaders(t *testing.T) {
	for _, slow := range []slowdown{slowDisk(400), slowDisk(900), slowDisk(1400), slowDisk(2500), slowDisk(10_000)} {
		test := func(s *script) {
			for _, n := range s.nodes {
				s.after(30*second, slow.begin(n))
			}
			s.expectNoElections(45 * second)
		}
		playLedByFirst(t, slow.name, test)
		t.Run(slow.name+", nine shards", func(t *testing.T) {
			playOn(t, 3, Config{Seed: 1, Quiet: true, isWide: true}, func(s *script) {
				s.keepWriting()
				s.pass(5 * second) // the leaderships are balanced
				test(s)
			})
		})
	}
}

// The writes of the other shards keep a sync pending on each survivor at all times.
func TestNodesWhoseDisksAreAllSlowReplaceAFailedLeader(t *testing.T) {
	for _, slow := range []slowdown{slowDisk(600), slowDisk(900)} {
		t.Run(slow.name, func(t *testing.T) {
			playOn(t, 3, Config{Seed: 1, Quiet: true, isWide: true}, func(s *script) {
				s.keepWriting()
				s.pass(5 * second) // the leaderships are balanced
				for _, n := range s.nodes {
					slow.begin(n)
				}
				s.pass(5 * second)
				s.nodes[0].crash(600 * second)
				s.pass(60 * second) // each attempt at an election takes at least ten syncs
				s.until("the survivors lead every shard", func() bool {
					return s.leadCount(s.nodes[1])+s.leadCount(s.nodes[2]) == len(s.shardIDs())
				})
			})
		})
	}
}

func TestASlowLeaderStaysWithoutAFastMajority(t *testing.T) {
	for name, impair := range map[string]func(n *node){
		"a follower is slow": func(n *node) { slowDisk(400).begin(n) },
		"a follower is down": func(n *node) { n.crash(60 * second) },
	} {
		playLedByFirst(t, name, func(s *script) {
			impair(s.nodes[1])
			slowDisk(400).begin(s.nodes[0])
			s.expectNoElections(15 * second)
		})
	}
}

func TestOnePauseDoesNotCostTheLeadership(t *testing.T) {
	playLedByFirst(t, "pause", func(s *script) {
		s.nodes[0].freeze(800 * millisecond)
		s.expectNoElections(5 * second)
	})
}

func TestABusyLeaderKeepsLeading(t *testing.T) {
	playLedByFirst(t, "long iterations", func(s *script) {
		leader := s.nodes[0]
		leader.starve(30*millisecond, 630*millisecond, func() bool {
			leader.watchdog.cpu += 600 * millisecond // the same pauses as a starved leader's, but spent working
			return true
		})
		s.expectNoElections(20 * second)
	})
}

func TestASlowLinkMovesNoLeadership(t *testing.T) {
	for i, name := range []string{"the leader's", "a follower's"} {
		playLedByFirst(t, name, func(s *script) {
			s.nodes[i].linkDelay = 200 * millisecond
			s.expectNoElections(20 * second)
		})
	}
}

func TestASlowLeaderAvoidsASuccessorBehindASlowLink(t *testing.T) {
	playLedByFirst(t, "starved", func(s *script) {
		s.nodes[1].linkDelay = 300 * millisecond
		starved(30, 630).begin(s.nodes[0])
		s.awaitReplaced(s.nodes[0])
		if led := s.leadCount(s.nodes[1]); led > 0 {
			s.t.Errorf("the distant node leads %d shards", led)
		}
	})
}

func TestLeadersThatAreStarvedInTurnAllHandOver(t *testing.T) {
	playLedByFirst(t, "starved", func(s *script) {
		for _, n := range s.nodes {
			s.moveLeadersTo(n)
			end := starved(30, 630).begin(n)
			s.awaitReplaced(n)
			end()
			s.pass(4 * second)
		}
	})
}

// Equal CPU limits that only a leader exceeds make whichever node leads slow.
func TestSlownessThatFollowsTheLeadershipDoesNotKeepItMoving(t *testing.T) {
	playOn(t, 3, Config{Seed: 1, Quiet: true}, func(s *script) {
		s.moveLeadersTo(s.nodes[0])
		s.keepWriting()
		var throttle func()
		throttle = func() {
			for _, n := range s.nodes {
				if s.leadCount(n) > 0 {
					n.freeze(600 * millisecond)
				}
			}
			s.after(630*millisecond, throttle)
		}
		throttle()
		var moves []int
		for range 4 {
			moves = append(moves, s.electionsIn(150*second)/len(s.shardIDs()))
		}
		t.Logf("moves of each shard in periods of 150 s: %v", moves)
		if moves[0] == 0 || moves[0] > 9 || moves[2]+moves[3] > 3 {
			t.Error("want a few at first, and at most one round in the last five minutes")
		}
	})
}

func TestBalancingReturnsLeadershipsOnlyAfterASlowNodeHasRecovered(t *testing.T) {
	playOn(t, 3, Config{Seed: 1, Quiet: true, isWide: true}, func(s *script) {
		s.keepWriting()
		slow := s.nodes[0]
		s.until("the node has its share", func() bool { return s.leadCount(slow) >= 2 })
		s.pass(3 * second)
		end := starved(30, 630).begin(slow)
		s.awaitReplaced(slow)
		s.pass(5 * second) // the other two divide its shards
		s.expectNoElections(40 * second)
		end()
		s.expectNoElections(25 * second)
		s.until("the node has its share again", func() bool { return s.leadCount(slow) >= 2 })
	})
}
