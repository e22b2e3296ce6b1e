//go:build soak

// Package ageing checks that a node under a steady workload stops growing. It has a package of its own because it measures the
// goroutines and the heap of its process. Run it with `make soak`.
package ageing

import (
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
	// warmUpWeeks outlasts the longest retention, which is that of audit records.
	warmUpWeeks = int(bound.AuditKeptMS*time.Millisecond/week) + 2
	yearWeeks   = 52
	// windowWeeks is the number of weekly samples at each end of the measured year.
	windowWeeks = 6
)

func TestNodeStopsGrowing(t *testing.T) {
	runtime.MemProfileRate = heapSampleBytes
	s := startServer(t)
	s.startPermanentJobs()
	var first, last []sample
	for n := range warmUpWeeks + yearWeeks {
		s.runWeek(n)
		switch measured := n - warmUpWeeks; {
		case measured >= yearWeeks-windowWeeks:
			last = append(last, s.sample())
		case measured >= 0 && measured < windowWeeks:
			first = append(first, s.sample())
		}
	}
	for _, measure := range slices.Sorted(maps.Keys(last[0])) {
		// Comparing the highest early value with the lowest late one ignores fluctuation.
		before, after := slices.Max(valuesOf(first, measure)), slices.Min(valuesOf(last, measure))
		if after > before+tolerance(measure) {
			t.Errorf("%s: grew from %d to %d in the year after the longest retention", measure, before, after)
		} else if !strings.HasPrefix(measure, metricSeries) {
			t.Logf("%s: %d, then %d", measure, before, after)
		}
	}
}

func valuesOf(samples []sample, measure string) (values []int) {
	for _, s := range samples {
		values = append(values, s[measure])
	}
	return values
}

// cachingPackages allocate for bounded caches that this workload is too small to fill, or whose entries expire by the real clock.
var cachingPackages = []string{
	"node/dispatch/shares", "fsm/permits", "fsm/internal/executions", // up to 4,096 full token buckets in a shard
	"node/dispatch/internal/ready", // recent starts, and recently polled queues
	"store", "node/replica",        // rows and log entries
	"internal/base/h2conn", "client/internal/transport", // recently closed connections; open ones show as goroutines
}

// tolerance returns the growth that counts as noise. For a count, it is far less than a leak of one item a week.
func tolerance(measure string) int {
	switch pkg, isPackage := strings.CutPrefix(measure, packageHeap); {
	case measure == liveHeap:
		return 4 << 20 // the logs and caches of etcd and Pebble fill and empty more slowly than a window lasts
	case slices.Contains(cachingPackages, pkg):
		return 384 << 10
	case isPackage:
		return 48 << 10
	default:
		return 12
	}
}
