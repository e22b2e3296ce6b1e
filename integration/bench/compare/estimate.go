package main

import (
	"fmt"
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

// These are typical of a machine with two cores. They affect only the estimates of time.
const (
	// runOverhead is the time to start and stop the servers, and the idle seconds around the load.
	runOverhead = 8 * time.Second
	// createRate is the number of jobs created per second, including the margin that the benchmark leaves before the first is due.
	createRate = 15_000
	roundTrip  = 10 * time.Millisecond
)

var typicalCapacity = capacity{20_000, 20_000}

// runTime estimates one run on a server that runs up to rate jobs a second.
func runTime(c bench.Config, rate float64) time.Duration {
	if c.For == 0 {
		return runOverhead + time.Duration(c.N)*roundTrip
	}
	create := time.Duration(c.N) * time.Second / createRate
	drain := time.Duration(float64(executions(c)) / rate * float64(time.Second))
	// Recurring jobs start at the next multiple of their interval.
	return runOverhead + create + c.Interval/2 + max(c.For, drain)
}

// roughTotal estimates a whole comparison before the capacity is known.
func roughTotal(rows []row, runs int) (total time.Duration) {
	calibrated := map[setup]bool{}
	for _, r := range rows {
		for _, rate := range typicalCapacity {
			total += time.Duration(runs) * runTime(r.config(typicalCapacity), rate)
			if r.load != oneCaller && !calibrated[r.setup] {
				total += runTime(r.setup.probe(probeJobs), rate)
			}
		}
		calibrated[r.setup] = calibrated[r.setup] || r.load != oneCaller
	}
	return total
}

// estimate predicts the time of the remaining runs, corrected by how long the finished ones took.
type estimate struct {
	start time.Time
	// total and done are the expected times of all runs and of the finished ones.
	total, done time.Duration
}

func newEstimate(trials []*trial, runs int, now time.Time) *estimate {
	e := &estimate{start: now}
	for _, t := range trials {
		if len(t.failures) > 0 {
			continue
		}
		for _, rate := range t.capacity {
			e.total += time.Duration(runs) * runTime(t.config, rate)
		}
	}
	return e
}

func (e *estimate) finished(t *trial, side int) { e.done += runTime(t.config, t.capacity[side]) }

func (e *estimate) left(now time.Time) time.Duration {
	if e.done == 0 {
		return e.total
	}
	correction := float64(now.Sub(e.start)) / float64(e.done)
	return time.Duration(float64(e.total-e.done) * correction)
}

func formatMinutes(d time.Duration) string { return fmt.Sprintf("%.0f min", math.Ceil(d.Minutes())) }
