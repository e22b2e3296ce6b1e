package main

import (
	"time"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

const (
	// onTimeShare and outageShare are loads, as shares of the slower server's capacity.
	onTimeShare = 0.4
	outageShare = 0.6
	// overload is the load of a row that is behind, as a multiple of the faster server's capacity.
	overload = 1.6

	// A backlog has a least size, because a smaller one fits in the server's caches and hides the cost of being behind.
	minRecurringBacklog = 200_000
	minOneShotBacklog   = 1_000_000

	backlogInterval = 6 * time.Second
	backlogSpan     = 3 * backlogInterval
	steadyInterval  = 3 * time.Second
	steadySpan      = 5 * steadyInterval
	// steadyCronSpan is longer, because a cron job's fire times are first refilled after its twelfth run.
	steadyCronSpan = 20 * steadyInterval

	// callerJobs keeps a run at several seconds. In a shorter one, a brief slowdown of the machine decides the result.
	callerJobs = 1000
)

// config returns the benchmark of a row for servers of the given capacity.
func (r row) config(c capacity) bench.Config {
	switch r.load {
	case onTime:
		return r.setup.steady(onTimeShare * c.slower())
	case behind:
		return r.setup.backlog(overload * c.faster())
	case outage:
		config := r.setup.recurring(jobsIn(time.Minute, outageShare*c.slower()), time.Minute, 2*time.Minute)
		config.Outage = 30 * time.Second
		return config
	default:
		return bench.Config{Workload: "round-trip", Nodes: r.setup.nodes, Shards: r.setup.shards, N: callerJobs}
	}
}

// steady returns a benchmark in which rate jobs fall due each second.
func (s setup) steady(rate float64) bench.Config {
	switch s.jobs {
	case oneShotJobs:
		return s.oneShot("due", jobsIn(steadySpan, rate), steadySpan)
	case cronJobs:
		return s.recurring(jobsIn(steadyInterval, rate), steadyInterval, steadyCronSpan)
	default:
		return s.recurring(jobsIn(steadyInterval, rate), steadyInterval, steadySpan)
	}
}

// backlog returns a benchmark in which at least rate jobs fall due each second.
func (s setup) backlog(rate float64) bench.Config {
	if s.jobs == oneShotJobs {
		return s.oneShot("burst", max(minOneShotBacklog, jobsIn(backlogSpan, rate)), time.Second)
	}
	return s.recurring(max(minRecurringBacklog, jobsIn(backlogInterval, rate)), backlogInterval, backlogSpan)
}

func (s setup) oneShot(workload string, n int, span time.Duration) bench.Config {
	return bench.Config{Workload: workload, Nodes: s.nodes, Shards: s.shards, N: n, For: span, GoWorker: true}
}

func (s setup) recurring(n int, interval, span time.Duration) bench.Config {
	return bench.Config{Workload: "recurring", Nodes: s.nodes, Shards: s.shards, N: n, For: span, Interval: interval,
		Cron: s.jobs == cronJobs}
}

// jobsIn returns the number of jobs that fall due in d at a rate per second, rounded up to a multiple of 100.
func jobsIn(d time.Duration, rate float64) int {
	return (int(d.Seconds()*rate) + 99) / 100 * 100
}

// shrink returns the same kind of benchmark with sizes for a smoke test.
func shrink(c bench.Config) bench.Config {
	c.N = 50
	c.Interval = min(c.Interval, time.Second)
	c.Outage = min(c.Outage, time.Second)
	c.For = min(c.For, 3*time.Second)
	return c
}

// executions returns the number of deliveries in a benchmark.
func executions(c bench.Config) int {
	if c.Interval == 0 {
		return c.N
	}
	return c.N * int(c.For/c.Interval)
}

// offeredRate returns the number of jobs that fall due per second. The benchmark must have a duration.
func offeredRate(c bench.Config) float64 { return float64(executions(c)) / c.For.Seconds() }
