package sim

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

var workflowKinds = []Kind{
	FollowerStarted, RequeuedInPosition, RequeuedAtTail, SequenceCrossedSplit,
	RunSucceeded, RunCancelled, RunCrossedSplit, RunCrossedElection, ParallelismReached, ItemRetried, ItemKept,
}

func TestSequencesAndWorkflowsSurviveFaults(t *testing.T) {
	runUntilReached(t, workflowKinds, func(cfg *Config) { cfg.Workflows = true })
}

// runUntilReached runs a workload under each kind of fault, and requires that the given situations occur.
func runUntilReached(t *testing.T, kinds []Kind, addWorkload func(*Config)) {
	testtier.Slow(t)
	var total Report
	configs := []Config{
		{Seed: 1, Splits: true},
		{Seed: 2, Splits: true, SmallLimits: true},
		{Seed: 3, Restore: true},
		{Seed: 4, Damage: true, SmallLimits: true},
		{Seed: 5, StartLevel: 2, Standstills: true},
		{Seed: 12},
	}
	// Any change of behaviour changes what a seed reaches, so further seeds run while a rare situation is missing.
	isMissing := func(k Kind) bool { return total.Count(k) == 0 }
	for i := 0; i < len(configs) || i < 30 && slices.ContainsFunc(kinds, isMissing); i++ {
		cfg := configs[i%len(configs)]
		cfg.Seed += uint64(100 * (i / len(configs)))
		addWorkload(&cfg)
		cfg.Steps, cfg.Log = 15_000, configOf(cfg.Seed).Log
		r, err := Run(cfg)
		if err != nil {
			t.Errorf("seed %d: %v", cfg.Seed, err)
		}
		total.add(r)
	}
	for _, k := range slices.Concat(kinds, []Kind{CrashedBeforeSync, Cut, LeaseLost, Restored}) {
		if t.Logf("%s: %d", k, total.Count(k)); total.Count(k) == 0 {
			t.Errorf("no seed had any %s", k)
		}
	}
}
