package replica

import "testing"

func TestOnlyEntriesOfTermsLedByThisProcessAreCounted(t *testing.T) {
	// Terms 5 and 8 were led here. The entries of term 5 are applied late, after the second election.
	counted := tally{ledTerms: []uint64{5, 8}}
	for _, entry := range []struct {
		term uint64
		want bool
	}{{3, false}, {5, true}, {5, true}, {6, false}, {8, true}, {9, false}} {
		if got := counted.led(entry.term); got != entry.want {
			t.Errorf("an entry of term %d is counted: %t", entry.term, got)
		}
	}
	if len(counted.ledTerms) != 0 {
		t.Errorf("terms %v are still remembered", counted.ledTerms)
	}
}
