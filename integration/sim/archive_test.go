package sim

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func archiveConfig(seed uint64) Config {
	return Config{Seed: seed, Steps: 10_000, Archive: true, SmallLimits: true, Splits: seed%2 == 0, Rollbacks: seed%3 == 0, Restore: seed == 5}
}

func TestHoldsKeepUnarchivedEntries(t *testing.T) {
	testtier.Slow(t)
	var total Report
	for seed := uint64(1); seed <= 6; seed++ {
		r, err := Run(archiveConfig(seed))
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		total.add(r)
	}
	for _, k := range []Kind{EntryArchived, HoldDropped, LogTruncated} {
		if total.Count(k) == 0 {
			t.Errorf("no seed had any %s", k)
		}
	}
}

func TestPlantedFaultHoldIgnoredIsCaught(t *testing.T) {
	testtier.Slow(t)
	for seed := uint64(1); seed <= 20; seed++ {
		cfg := archiveConfig(seed)
		cfg.Faults.Replica.HoldIgnored = true
		if _, err := Run(cfg); err != nil {
			if !strings.Contains(err.Error(), "R14: ") {
				t.Fatalf("seed %d: another check failed: %v", seed, err)
			}
			return
		}
	}
	t.Fatal("no seed caught the fault")
}
