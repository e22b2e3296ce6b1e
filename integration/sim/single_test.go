package sim

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestASingleNodeRecoversFromEveryFault(t *testing.T) {
	var total Report
	for seed := range uint64(8) {
		cfg := Config{Seed: seed, Steps: 6000, isSingle: true, Splits: seed > 1, SmallLimits: seed%2 == 0, Workflows: seed%3 == 0}
		r, err := Run(cfg)
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		total.add(r)
	}
	if total.Count(CrashedBeforeSync)+total.Count(CrashedAfterSync) == 0 || total.Count(DiskFailed) == 0 {
		t.Errorf("the node was never restarted: %+v", total)
	}
}

// After each event of a split, this starts a node on every disk that a power loss could leave behind.
func TestASingleNodeStartsAfterACrashAtAnyMomentOfASplit(t *testing.T) {
	playSplits(t, 1, func(s *script) {
		s.splitUntil(1, backend.SplitCopying)
		n, interruptedRemovals := s.nodes[0], 0
		s.until("the parent's rows are deleted", func() bool {
			for keep := range n.engine.Unsynced() + 1 {
				restarted := &node{c: n.c, name: n.name, store: n.store, joinedWith: n.joinedWith, engine: n.engine.Crash(keep)}
				if _, _, err := restarted.openDisk(); err != nil {
					t.Fatalf("while the split is %s, with %d unsynced commits: %v", s.plane.split.Phase, keep, err)
				}
				interruptedRemovals += restarted.engine.Unsynced() // nothing else writes during a start
			}
			_, exists := n.rows(1).Get([]byte{keys.KindConfState})
			return !exists
		})
		if interruptedRemovals == 0 {
			t.Error("no crash came between the parent's tombstone and the deletion of its rows")
		}
	})
}
