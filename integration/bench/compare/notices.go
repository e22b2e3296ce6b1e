package main

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

const (
	// A run is behind if it ran less than behindShare of the offered rate.
	behindShare = 0.9
	// A run is on time if its p99 lateness is at most onTimeP99MS.
	onTimeP99MS = 1000
)

// notices returns the reasons why a row's figures may not mean what its name says.
func (t *trial) notices(servers [2]server) (notices []string) {
	if len(t.failures) > 0 {
		notices = append(notices, fmt.Sprintf("%s FAILED. Its medians leave out the failed runs.", t.name))
	}
	for side, server := range servers {
		problem, count := "", 0
		for _, r := range t.results[side] {
			if p := t.problem(r); p != "" {
				problem = p
				count++
			}
		}
		if count > 0 {
			notices = append(notices, fmt.Sprintf("%s: %s %s in %d of %s.",
				t.name, server.name, problem, count, plural(len(t.results[side]), "run")))
		}
	}
	return notices
}

// problem says how a run differed from the row's load, or returns "" if it did not.
func (t *trial) problem(r *bench.Result) string {
	switch {
	case t.load == behind && jobsPerSecond.value(r) >= behindShare*offeredRate(t.config):
		return "was NOT BEHIND"
	case t.load == onTime && p99Lateness.value(r) > onTimeP99MS:
		return "was NOT ON TIME"
	case t.load == outage && orNaN(r.RecoverySeconds) >= (t.config.For-t.config.Outage).Seconds():
		return "did NOT CATCH UP before the load ended"
	}
	return ""
}
