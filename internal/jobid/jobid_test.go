package jobid

import (
	"math"
	"testing"
	"testing/synctest"
)

func TestFormatPutsTheTimeFirstAndKeepsAllRandomBits(t *testing.T) {
	if got, want := Format(62+61, math.MaxUint64), "00000001z"+"LygHa16AHYF"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestIDsAscendEvenIfTheClockStepsBackAndStops(t *testing.T) {
	last := New()
	synctest.Test(t, func(t *testing.T) { // its clock stays in the year 2000
		for range 200 {
			id := New()
			if id <= last || id[timeDigits:] == last[timeDigits:] {
				t.Fatalf("%s follows %s", id, last)
			}
			last = id
		}
	})
}
