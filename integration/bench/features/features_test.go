//go:build linux

package main

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"
)

func selectedNames(t *testing.T, pattern string, isQuick bool) (names []string) {
	t.Helper()
	rows, err := selectRows(allRows(50_000), pattern, isQuick)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range rows {
		names = append(names, r.name())
	}
	return names
}

func TestAPatternSelectsRowsEvenWithLargeInputsInAQuickRun(t *testing.T) {
	got, want := selectedNames(t, "^drain/.*/node", true), []string{"drain/10-slots/node", "drain/100-slots/node"}
	if !slices.Equal(got, want) {
		t.Errorf("selected %v, want %v", got, want)
	}
}

func TestAQuickRunOmitsLargeInputs(t *testing.T) {
	names := selectedNames(t, "", true)
	if !slices.Contains(names, "drain/10-slots/node") || slices.Contains(names, "drain/100-slots/node") {
		t.Errorf("selected %v", names)
	}
}

func TestAPatternThatSelectsNothingIsAnError(t *testing.T) {
	for _, pattern := range []string{"no-such-row", "("} {
		if _, err := selectRows(allRows(50_000), pattern, false); err == nil {
			t.Errorf("%q was accepted", pattern)
		}
	}
}

func TestRowsHaveDistinctNames(t *testing.T) {
	names := selectedNames(t, "", false)
	if distinct := slices.Compact(slices.Sorted(slices.Values(names))); len(distinct) != len(names) {
		t.Errorf("%d rows have %d names", len(names), len(distinct))
	}
}

func expectTable(t *testing.T, ours, theirs outcome, want ...string) {
	t.Helper()
	var got []string
	r := row{feature: "drain", input: "10-slots", via: node, peer: bullMQ, isPerJob: true}
	for line := range strings.Lines(formatRow(r, ours, theirs)) {
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the table is %q, want %q", got, want)
	}
}

var peerOutcome = outcome{runs: []figures{{8000, math.NaN(), math.NaN(), 100, 50, math.NaN()}}}

func TestTheTableHasMediansAndTheirRatios(t *testing.T) {
	var ours outcome
	for _, run := range [][2]float64{{30_000, 25}, {12_000, 90}, {1000, 10}} {
		ours.add(figures{run[0], math.NaN(), math.NaN(), run[1], 100, 0.05}, nil)
	}
	expectTable(t, ours, peerOutcome,
		"drain/10-slots/node job 12000 - - 25.0 100 0.0500",
		"BullMQ job 8000 - - 100 50.0 -",
		"ratio 1.50 - - 0.250 2.00 -",
	)
}

func TestARowWithOneFailedRunHasNoFigures(t *testing.T) {
	var ours outcome
	ours.add(figures{}, errors.New("3 jobs\nwere lost"))
	ours.add(figures{rate: 1000}, nil)
	expectTable(t, ours, peerOutcome, "drain/10-slots/node FAILED: 3 jobs were lost", "BullMQ job 8000 - - 100 50.0 -")
}

func TestADrainIsMeasuredOnlyWhileItsBacklogLasts(t *testing.T) {
	at := func(seconds int64, succeeded, failed float64) sample {
		return sample{at: time.Unix(seconds, 0), counts: counts{created: 1000, succeeded: succeeded, failedAttempts: failed}}
	}
	measure := func(samples ...sample) (figures, error) {
		return steadyPart(at(0, 200, 0), samples, counts.unfinished, 50)
	}

	if f, err := measure(at(1, 500, 0), at(2, 800, 0), at(9, 1000, 0)); err != nil || f[rate] != 300 {
		t.Errorf("the rate is %v (%v), want 300", f[rate], err)
	}
	if _, err := measure(at(9, 1000, 0)); err == nil {
		t.Error("a backlog that had ended at the first sample was measured")
	}
	if _, err := measure(at(1, 500, 0), at(9, 1000, 1)); err == nil {
		t.Error("a drain with a failed attempt was measured")
	}
}
