// Package throughput keeps a node's recent activity by tenant and queue in bounded memory, and merges the reports of several
// nodes. Package node records into a History, and package rpc turns reports into responses. A History is safe for concurrent
// use. Time is always an argument, in Unix milliseconds.
//
// The package is not stable: any release may change it.
package throughput

import (
	"slices"
	"time"
)

// latenessBoundsMS are the inclusive upper bounds of the lateness buckets. A last bucket holds everything later. Nodes exchange
// counts by bucket, so the bounds must not change.
var latenessBoundsMS = [...]int64{
	2, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000, 150_000, 300_000, 900_000, 3_600_000, 6 * 3_600_000,
}

// LatenessBuckets is the number of buckets in the histogram of lateness.
const LatenessBuckets = len(latenessBoundsMS) + 1

// Counts is the activity in one interval. A History stores it with 32 bits per number, and reports it with 64.
type Counts[N uint32 | uint64] struct {
	Started, Succeeded, Failed, Dead N
	// Backlog is the number of ready executions when last sampled.
	Backlog N
	// Lateness counts first attempts by bucket.
	Lateness [LatenessBuckets]N
}

// Point is one interval of a report.
type Point = Counts[uint64]

// Add adds the counts of from to those of to.
func Add[To, From uint32 | uint64](to *Counts[To], from *Counts[From]) {
	to.Started += To(from.Started)
	to.Succeeded += To(from.Succeeded)
	to.Failed += To(from.Failed)
	to.Dead += To(from.Dead)
	to.Backlog += To(from.Backlog)
	for i, n := range from.Lateness {
		to.Lateness[i] += To(n)
	}
}

func (c *Counts[N]) observeLateness(ms int64) {
	bucket, _ := slices.BinarySearch(latenessBoundsMS[:], ms)
	c.Lateness[bucket]++
}

// LatenessQuantile estimates the lateness below which the fraction q of first attempts started, by interpolating within a
// bucket. It returns the last bound for anything beyond that, and false if there were no first attempts.
func (c *Counts[N]) LatenessQuantile(q float64) (time.Duration, bool) {
	var total float64
	for _, n := range c.Lateness {
		total += float64(n)
	}
	if total == 0 {
		return 0, false
	}
	rank, lower := q*total, int64(0)
	for i, upper := range latenessBoundsMS {
		n := float64(c.Lateness[i])
		if n > 0 && rank <= n {
			ms := float64(lower) + float64(upper-lower)*rank/n
			return time.Duration(ms * float64(time.Millisecond)).Round(100 * time.Microsecond), true
		}
		rank, lower = rank-n, upper
	}
	return time.Duration(lower) * time.Millisecond, true
}
