package sim

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestTheDataOfEveryOldReleaseIsRaisedDespiteCrashes(t *testing.T) {
	testtier.Slow(t)
	var total Report
	for seed := range uint64(2 * (bound.BaseLevel - 1)) {
		cfg := Config{Seed: seed, Steps: 6000, StartLevel: 1 + uint32(seed/2), SmallLimits: seed%2 == 1, Splits: seed%3 == 0}
		r, err := Run(cfg)
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		total.add(r)
	}
	for _, k := range []Kind{LevelRaised, BacklogBypassed, backlogUpgraded, crashedInRaise} {
		if t.Logf("%s: %d", k, total.Count(k)); total.Count(k) == 0 {
			t.Errorf("no seed had any %s", k)
		}
	}
}

func TestPlantedFaultOfALeaderThatServesAtAnOldLevel(t *testing.T) {
	cfg := Config{Seed: 1, Steps: 2000, StartLevel: 1}
	cfg.Faults.Replica.FirstLevel = bound.BaseLevel - 1
	if _, err := Run(cfg); err == nil || !strings.Contains(err.Error(), "leaves it at level") {
		t.Errorf("got %v", err)
	}
}
