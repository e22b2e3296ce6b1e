package main

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

// figure is one measurement of a run.
type figure struct {
	name           string
	higherIsBetter bool
	// value returns NaN if the run did not measure the figure.
	value func(*bench.Result) float64
}

var (
	jobsPerSecond = figure{"jobs/s", true, func(r *bench.Result) float64 { return orNaN(r.JobsPerSecond) }}
	cpuPerJob     = figure{"server CPU, µs/job", false, func(r *bench.Result) float64 { return orNaN(r.ServerCPUMicrosPerJob) }}
	p99Lateness   = figure{"p99 lateness, ms", false, func(r *bench.Result) float64 { return orNaNs(r.LatenessMS).P99 }}
	peakMemory    = figure{"peak memory, MB", false, func(r *bench.Result) float64 { return orNaN(r.ServerPeakRSSMB) }}
	latestJob     = figure{"latest job, ms", false, func(r *bench.Result) float64 { return orNaNs(r.LatenessMS).Max }}
	p99RoundTrip  = figure{"p99 round trip, ms", false, func(r *bench.Result) float64 { return orNaNs(r.RoundTripMS).P99 }}
)

func orNaN(x *float64) float64 {
	if x == nil {
		return math.NaN()
	}
	return *x
}

func orNaNs(q *bench.Quantiles) bench.Quantiles {
	if q == nil {
		return bench.Quantiles{P50: math.NaN(), P99: math.NaN(), Max: math.NaN()}
	}
	return *q
}

func (r row) figures() []figure {
	figures := []figure{jobsPerSecond, cpuPerJob, p99Lateness, peakMemory}
	switch r.load {
	case outage:
		return append(figures, latestJob)
	case oneCaller:
		return append(figures, p99RoundTrip)
	}
	return figures
}

// median returns the figure's median over the runs that measured it, or NaN if there are none.
func (f figure) median(results []*bench.Result) float64 {
	var values []float64
	for _, r := range results {
		values = append(values, f.value(r))
	}
	values = slices.DeleteFunc(values, math.IsNaN)
	if len(values) == 0 {
		return math.NaN()
	}
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// ratio is below 1 if the checkout is worse.
func (f figure) ratio(release, checkout float64) float64 {
	if f.higherIsBetter {
		return checkout / release
	}
	return release / checkout
}

// describe formats the figures of one run.
func describe(figures []figure, r *bench.Result) string {
	var parts []string
	for _, f := range figures {
		parts = append(parts, f.name+": "+formatNumber(f.value(r)))
	}
	return strings.Join(parts, "; ")
}

// formatNumber keeps one decimal below 100, and separates thousands.
func formatNumber(x float64) string {
	if math.IsNaN(x) {
		return "n/a"
	}
	if x < 100 {
		return strconv.FormatFloat(x, 'f', 1, 64)
	}
	text := strconv.FormatFloat(x, 'f', 0, 64)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
