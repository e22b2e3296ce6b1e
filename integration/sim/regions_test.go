package sim

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// regionSteps is how many times more steps a run with regions has, so that several switchovers fit in.
const regionSteps = 4

func regionsConfig(seed uint64) Config {
	cfg := Config{Seed: seed, Steps: regionSteps * *steps, Regions: true, SmallLimits: seed%2 == 0, Splits: seed%3 == 0, Archive: seed%4 == 0}
	cfg.Log = configOf(seed).Log
	return cfg
}

func TestSwitchoversUnderFaults(t *testing.T) {
	testtier.Slow(t)
	// Any change to the product alters what a seed does, so the later seeds run only while a required event is missing.
	const always = 3
	seeds := []uint64{2, 3, 6, 1, 4, 5, 7, 8, 9, 10, 12, 15, 18, 21, 24, 27}
	required := []Kind{SwitchedOver, SwitchoverReversed, RegionsCut, SplitFinished}
	if *oneSeed != 0 {
		seeds = []uint64{*oneSeed}
	}
	var total Report
	for i, seed := range seeds {
		if i >= always && !slices.ContainsFunc(required, func(k Kind) bool { return total.Count(k) == 0 }) {
			break
		}
		r, err := Run(regionsConfig(seed))
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		t.Logf("seed %d: %d steps, %d ms, %d switchovers, %d splits", seed, r.Steps, r.VirtualMS, r.Count(SwitchedOver), r.Count(SplitFinished))
		total.add(r)
	}
	for _, k := range required {
		if t.Logf("%s: %d", k, total.Count(k)); total.Count(k) == 0 && len(seeds) > 1 {
			t.Errorf("no seed had any %s", k)
		}
	}
}

// H3 is checked only in runs like this one.
func TestSwitchoversWithoutFaultsLoseNoLeaseAndResendNoRows(t *testing.T) {
	for seed := uint64(3); seed < 20; seed++ {
		r, err := Run(Config{Seed: seed, Steps: 50_000, Regions: true, Quiet: true})
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if r.Count(SwitchedOver) > 0 && r.Count(SwitchoverReversed) > 0 {
			return
		}
	}
	t.Error("no run had both a switchover and a reversal")
}

func TestPlantedFaultsOfRegionsAreCaught(t *testing.T) {
	testtier.Slow(t)
	for _, fault := range []plantedFault{
		{"StandbysVote", Faults{StandbysVote: true}, "H1: ", 1},
		{"SwitchoverEndsEarly", Faults{SwitchoverEndsEarly: true}, "H1: ", 1},
	} {
		t.Run(fault.name, func(t *testing.T) { fault.requireCaught(t, regionsConfig) })
	}
}

// playRegions plays a script once every shard has a standby with rows.
func playRegions(t *testing.T, cfg Config, test func(s *script)) {
	cfg.Seed, cfg.Quiet, cfg.Regions = 1, true, true
	playOn(t, regionNodes, cfg, func(s *script) {
		s.busy = false // no random reversals
		s.until("every shard has a standby", s.standbysHaveRows)
		test(s)
	})
}

func (s *script) standbysHaveRows() bool {
	return !slices.ContainsFunc(s.shardIDs(), func(id uint32) bool {
		placed, _ := s.plane.view.Shard(id)
		if len(placed.Standbys) == 0 || !s.byStore(placed.Standbys[0].Store).up() {
			return true
		}
		at, _ := s.byStore(placed.Standbys[0].Store).core.Inspect(id)
		return at.Applied == 0
	})
}

// commitTime returns how long a command takes if it is always sent straight to the shard's leader.
func (s *script) commitTime(shard uint32) int64 {
	began := s.now
	for committed := false; !committed; {
		s.until("the shard has a leader", func() bool { return s.leader(shard) != nil })
		n, isDone := s.leader(shard), false
		id, _ := s.crew.key()
		n.propose(shard, &storagev1.Command{Verify: &storagev1.Verify{Id: id}}, func(_ result.Result, err error) {
			isDone, committed = true, err == nil
		})
		n.poke()
		s.until("the command has a result", func() bool { return isDone })
	}
	return s.now - began
}

func TestCommitsDoNotWaitForTheOtherRegion(t *testing.T) {
	playRegions(t, Config{SmallLimits: true}, func(s *script) {
		requireLocal := func(when string) {
			for range 20 {
				if took := s.commitTime(1); took >= regionDelay {
					t.Fatalf("%s, a commit took %d ms", when, took/millisecond)
				}
				s.pass(100 * millisecond)
			}
		}
		requireLocal("at first")
		heal := s.cutRegions()
		requireLocal("during a partition")
		heal()
		s.switchOver()
		s.until("the switchover has ended", func() bool { return s.plane.view.Regions.Switchover == nil })
		s.pass(3 * second) // The leaderships are balanced.
		s.cutRegions()
		requireLocal("during a partition after a switchover")
	})
}

func TestASwitchoverPausesAShardBrieflyAndKeepsItsLeases(t *testing.T) {
	playRegions(t, Config{}, func(s *script) {
		j := s.create("j", s.due(), asItIs)
		e, running := s.lease("w"), true
		s.crew.beat(j.shard, e, &running)
		for _, to := range []string{firstStandby, firstHome} {
			var longest, slow int64
			for s.switchOver(); s.plane.view.Regions.Switchover != nil; s.pass(20 * millisecond) {
				took := s.commitTime(j.shard)
				if longest = max(longest, took); took >= regionDelay {
					slow += took
				}
			}
			t.Logf("to %s: the slowest commit took %d ms, and commits were slow for %d ms", to, longest/millisecond, slow/millisecond)
			if leader := s.leader(j.shard); leader.region != to || longest > 6*regionDelay || slow > second {
				t.Errorf("the leader is %s in %s, or the commits were too slow", leader, leader.region)
			}
		}
		running = false
		s.succeeded(e)
	})
}

func TestASplitPassesADeadStandbyWhichKeepsItsRowsUntilItHasNewOnes(t *testing.T) {
	playRegions(t, Config{Splits: true, SmallLimits: true}, func(s *script) {
		s.crew.createMany("backlog", 1, 20, []string{""}, ignore)
		s.pass(second)
		placed, _ := s.plane.view.Shard(1)
		standby, heal := s.byStore(placed.Standbys[0].Store), s.cutRegions()
		s.splitUntil(1, backend.SplitDone)
		s.splitUntil(s.plane.split.Heir, backend.SplitDone)
		heal()
		s.until("the standby has removed the parent", func() bool { return !standby.has(1) })
		for _, child := range s.plane.view.Wanted {
			if at, _ := standby.core.Inspect(child.ID); slices.Contains(child.Standbys, placed.Standbys[0]) && at.Applied == 0 {
				t.Errorf("the standby has no rows of shard %d", child.ID)
			}
		}
		if s.report.Count(ParentKept) == 0 {
			t.Error("the parent was not kept")
		}
		s.crew.poll("last")
		if s.settle(); s.err != nil {
			t.Fatal(s.err)
		}
	})
}

func TestAStandbyFollowsASplitWithoutASnapshot(t *testing.T) {
	playRegions(t, Config{Splits: true}, func(s *script) {
		s.crew.createMany("backlog", 1, 20, []string{""}, ignore)
		s.pass(second)
		parent, _ := s.plane.view.Shard(1)
		standby := s.byStore(parent.Standbys[0].Store)
		s.splitUntil(1, backend.SplitRetiring)
		s.until("the standby has created both children beside the parent", func() bool {
			return standby.hasAttached(1) && standby.has(s.plane.split.Heir) && standby.has(s.plane.split.Other)
		})
		for _, child := range s.plane.view.Wanted {
			if !slices.Contains(child.Standbys, parent.Standbys[0]) {
				t.Errorf("shard %d has the standbys %v", child.ID, child.Standbys)
			}
		}
		s.awaitPhase(backend.SplitDone)
	})
}

// With this seed, the home commits an entry just before a switchover adds the other region's votes, and applies it just after.
func TestAnEntryIsDurableInTheConfigurationThatCommittedIt(t *testing.T) {
	testtier.Slow(t)
	if _, err := Run(configOf(1004)); err != nil {
		t.Fatal(err)
	}
}
