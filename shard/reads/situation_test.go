package reads

import (
	"slices"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestTheSearchForTheLeasesOfAKeyIsBounded(t *testing.T) {
	ours := &storagev1.Execution{Template: &storagev1.Template{FairnessKey: "ours"}}
	for others, want := range map[int]uint32{maxScannedLeases - 2: 2, maxScannedLeases - 1: 1} {
		leases := append(slices.Repeat([]*storagev1.Execution{{}}, others), ours, ours)
		running := map[fairnessKey]uint32{fairnessKeyOf(ours): 0}
		if isComplete := countLeases(slices.Values(leases), running); isComplete != (want == 2) || running[fairnessKeyOf(ours)] != want {
			t.Errorf("after %d other leases: %v, complete: %t", others, running, isComplete)
		}
	}
}
