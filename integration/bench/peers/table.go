package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// result is one measurement. A workload sets at least the fields that its metrics read.
type result struct {
	rate float64 // jobs per second
	p99  time.Duration
	cpu  cpuCost
}

type metric struct {
	label          string
	higherIsBetter bool
	value          func(result) float64
}

var (
	throughput  = metric{"jobs/s", true, func(r result) float64 { return r.rate }}
	p99Lateness = metric{"p99 lateness, ms", false, func(r result) float64 { return r.p99.Seconds() * 1e3 }}
	totalCPU    = metric{"CPU with clients, µs/job", false, func(r result) float64 { return (r.cpu.clients + r.cpu.servers).Seconds() * 1e6 }}
	serverCPU   = metric{"CPU of all servers, µs/job", false, func(r result) float64 { return r.cpu.servers.Seconds() * 1e6 }}
	busiestCPU  = metric{"CPU of the busiest, µs/job", false, func(r result) float64 { return r.cpu.busiestServer.Seconds() * 1e6 }}
)

// ratio is above 1 if Carillon is better.
func (m metric) ratio(carillon, peer float64) float64 {
	if m.higherIsBetter {
		return carillon / peer
	}
	return peer / carillon
}

func describe(r result, metrics []metric) string {
	var parts []string
	for _, m := range metrics {
		parts = append(parts, m.label+" = "+formatNumber(m.value(r), 3))
	}
	return strings.Join(parts, "; ")
}

// table has the values of all runs. A failed run is NaN.
type table map[cell][]float64

type cell struct{ system, workload, metric string }

func (t table) add(s system, w workload, r result, failure error) {
	for _, m := range w.metrics {
		key, value := cell{s.name, w.name, m.label}, m.value(r)
		if failure != nil {
			value = math.NaN()
		}
		t[key] = append(t[key], value)
	}
}

// markdown has a column for each system. A peer that follows a Carillon also has a column with their ratio.
func (t table) markdown(systems []system, workloads []workload) string {
	header := []string{"workload"}
	for i, s := range systems {
		header = append(header, s.name)
		if baseline(systems, i) >= 0 {
			header = append(header, "ratio")
		}
	}
	text := markdownRow(header) + markdownRow(slices.Repeat([]string{"---"}, len(header)))
	for _, w := range workloads {
		for _, m := range w.metrics {
			text += markdownRow(t.row(systems, w, m))
		}
	}
	return text
}

func (t table) row(systems []system, w workload, m metric) []string {
	cells := []string{fmt.Sprintf("`%s`: %s", w.name, m.label)}
	medians := make([]float64, len(systems))
	for i, s := range systems {
		medians[i] = median(t[cell{s.name, w.name, m.label}])
		cells = append(cells, formatNumber(medians[i], 3))
		if carillon := baseline(systems, i); carillon >= 0 {
			cells = append(cells, formatNumber(m.ratio(medians[carillon], medians[i]), 2))
		}
	}
	return cells
}

// baseline returns the index of the Carillon that systems[i] is compared with, or -1.
func baseline(systems []system, i int) int {
	if !systems[i].isPeer {
		return -1
	}
	for i >= 0 && systems[i].isPeer {
		i--
	}
	return i
}

func markdownRow(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// median is NaN if any run failed, so that the other runs do not hide the failure.
func median(values []float64) float64 {
	if len(values) == 0 || slices.ContainsFunc(values, math.IsNaN) {
		return math.NaN()
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// formatNumber rounds to significant digits and separates thousands.
func formatNumber(value float64, digits int) string {
	if math.IsNaN(value) || math.IsInf(value, 0) {
		return "n/a"
	}
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(value, 'g', digits, 64), 64)
	text := strconv.FormatFloat(rounded, 'f', -1, 64)
	whole, _, _ := strings.Cut(text, ".")
	for i := len(whole) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
