package jobs

import (
	"math"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/spec"
)

func TestNewerJobsOfAKeySortFirst(t *testing.T) {
	previous := spec.KeyedJobID("", 1)
	for _, n := range []uint64{2, 9, 10, 15, 16, 17, 255, 256, 1 << 32, 1<<60 - 1, 1 << 60, math.MaxUint64} {
		id := spec.KeyedJobID("", n)
		if id >= previous || len(id) > maxKeyedSuffixBytes {
			t.Errorf("incarnation %d has the suffix %q, and an earlier one has %q", n, id, previous)
		}
		previous = id
	}
}
