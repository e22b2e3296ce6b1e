//go:build linux

package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// figures is the result of one run, by column. NaN means that the run has no such figure.
type figures [columns]float64

const (
	rate = iota
	p50
	p99
	clientCPU
	serverCPU
	requests
	columns
)

var headings = [columns]string{"PER SECOND", "P50 ms", "P99 ms", "CLIENT µs", "SERVER µs", "REQUESTS"}

// outcome collects the runs of one row with one interface. If any run fails, the row has no figures.
type outcome struct {
	runs []figures
	err  error
}

func (o *outcome) add(f figures, err error) {
	if err != nil {
		o.err = err
	}
	o.runs = append(o.runs, f)
}

func (o outcome) medians() (medians figures) {
	for column := range medians {
		var values []float64
		for _, run := range o.runs {
			values = append(values, run[column])
		}
		medians[column] = quantile(values, 0.5)
	}
	return medians
}

// quantile interpolates between the two nearest values. It returns NaN if there are none.
func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	sorted := slices.Sorted(slices.Values(values))
	position := q * float64(len(sorted)-1)
	below, above := sorted[int(position)], sorted[int(math.Ceil(position))]
	return below + (above-below)*(position-math.Floor(position))
}

func header() string { return formatLine("ROW", "UNIT", headings[:]...) }

// formatRow returns the line of a row. For a row with a peer, it adds the peer's line and Carillon's figures divided by the peer's.
func formatRow(r row, ours, theirs outcome) string {
	text := formatOutcome(r.name(), r.unit(), ours)
	if r.peer == nil {
		return text
	}
	text += formatOutcome("  "+r.peer.name, r.unit(), theirs)
	if ours.err != nil || theirs.err != nil {
		return text
	}
	ratios := ours.medians()
	for column, peer := range theirs.medians() {
		ratios[column] /= peer
	}
	return text + formatFigures("  ratio", "", ratios)
}

func formatOutcome(name, unit string, o outcome) string {
	if o.err != nil {
		return formatLine(name, "FAILED: "+strings.Join(strings.Fields(o.err.Error()), " "))
	}
	return formatFigures(name, unit, o.medians())
}

func formatFigures(name, unit string, f figures) string {
	var cells []string
	for _, value := range f {
		cells = append(cells, formatNumber(value))
	}
	return formatLine(name, unit, cells...)
}

// formatLine uses fixed widths, so that each row can be printed as soon as it is measured.
func formatLine(name, unit string, cells ...string) string {
	line := fmt.Sprintf("%-52s %-4s", name, unit)
	for _, cell := range cells {
		line += fmt.Sprintf(" %10s", cell)
	}
	return line + "\n"
}

// formatNumber shows at least three significant digits, without an exponent.
func formatNumber(value float64) string {
	switch {
	case math.IsNaN(value) || math.IsInf(value, 0):
		return "-"
	case value == 0:
		return "0"
	}
	decimals := max(0, 2-int(math.Floor(math.Log10(math.Abs(value)))))
	return strconv.FormatFloat(value, 'f', decimals, 64)
}
