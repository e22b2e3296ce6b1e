package jobid

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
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

func TestOnlyIDsWithAPlausibleTimeCountAsGenerated(t *testing.T) {
	now := time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)
	first, end := now.AddDate(-5, 0, 0).UnixMicro(), now.AddDate(0, 0, 1).UnixMicro()
	for id, want := range map[string]bool{
		Format(first-1, 1): false, Format(first, 0): true, Format(end-1, 1): true, Format(end, 0): false,
		Format(end-1, 1) + "0": false, Format(end-1, 1)[:Len-1] + "-": false,
	} {
		if IsGenerated(id, now) != want {
			t.Errorf("%s: want %t", id, want)
		}
	}
}
