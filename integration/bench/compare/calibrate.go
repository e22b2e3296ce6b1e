package main

import (
	"context"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

const (
	// probeJobs is the number of executions that fall due in each second of the first probe.
	probeJobs = 100_000
	// probeSeconds is how long recurring jobs fall due in a probe. A probe of one-shot jobs has as many executions, in one second.
	probeSeconds = 3
	// maxProbes limits how often a server is probed, with twice as many jobs each time.
	maxProbes = 4
)

// capacity holds the jobs per second that each server runs while it is behind.
type capacity [2]float64

func (c capacity) slower() float64 { return min(c[release], c[checkout]) }
func (c capacity) faster() float64 { return max(c[release], c[checkout]) }

// calibrate measures the capacity of both servers.
func (c *comparison) calibrate(ctx context.Context, s setup) (rates capacity, err error) {
	for side, server := range c.servers {
		rates[side], err = c.probe(ctx, s, server)
		if err != nil {
			return rates, fmt.Errorf("calibrate %s: %w", server.name, err)
		}
		fmt.Fprintf(c.progress, "calibration of %v: %s runs %s jobs/s\n", s, server.name, formatNumber(rates[side]))
	}
	return rates, nil
}

// probe overloads a server and returns the rate at which it ran jobs.
func (c *comparison) probe(ctx context.Context, s setup, server server) (float64, error) {
	for doublings := range maxProbes {
		config := s.probe(probeJobs << doublings)
		result, err := c.measure(ctx, server.with(config))
		if err != nil {
			return 0, err
		}
		// A server that nearly keeps up has shown the offered rate, not its capacity.
		rate := jobsPerSecond.value(result)
		if rate < offeredRate(config)/overload {
			return rate, nil
		}
	}
	return 0, fmt.Errorf("it kept up with %d probes of growing size", maxProbes)
}

func (s setup) probe(n int) bench.Config {
	if s.jobs == oneShotJobs {
		return s.oneShot("burst", n*probeSeconds, time.Second)
	}
	return s.recurring(n, time.Second, probeSeconds*time.Second)
}
