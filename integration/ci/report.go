package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A result is what became of a step.
type result struct {
	name    string
	skipped bool
	outcome
}

// printResult prints the output of a step that has just ended.
func printResult(w io.Writer, r result) {
	switch {
	case r.skipped:
		fmt.Fprintf(w, "\n=== %s: skipped, because it has passed with the same files and tools\n", r.name)
	case r.err != nil:
		fmt.Fprintf(w, "\n=== %s: FAILED (%v)\n%s", r.name, r.err, r.output)
	default:
		fmt.Fprintf(w, "\n=== %s: passed\n%s", r.name, r.output)
	}
}

// printReport prints the time of the slow Go packages and of every step, and then what has failed.
func printReport(w io.Writer, results []result, elapsed time.Duration) {
	fmt.Fprintln(w, "\n=== Go packages whose tests took 5 seconds or more (several run at once; compiling is not included)")
	seconds := packageSeconds(results)
	slowestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(seconds[b], seconds[a]), cmp.Compare(a, b)) }
	for _, name := range slices.SortedFunc(maps.Keys(seconds), slowestFirst) {
		if seconds[name] >= 5 {
			fmt.Fprintf(w, "%7.1f  %s\n", seconds[name], name)
		}
	}

	fmt.Fprintln(w, "\n=== steps (two run at once)\nseconds      CPU  step")
	var cpu time.Duration
	for _, r := range results {
		cpu += r.cpu
		switch {
		case r.skipped:
			fmt.Fprintf(w, "%7s  %7s  %s: skipped\n", "-", "-", r.name)
		case r.err != nil:
			fmt.Fprintf(w, "%7.0f  %7.0f  %s: FAILED\n", r.elapsed.Seconds(), r.cpu.Seconds(), r.name)
		default:
			fmt.Fprintf(w, "%7.0f  %7.0f  %s\n", r.elapsed.Seconds(), r.cpu.Seconds(), r.name)
		}
	}
	fmt.Fprintf(w, "%7.0f  %7.0f  total\n", elapsed.Seconds(), cpu.Seconds())

	for _, r := range results {
		if failures := failureLine.FindAllString(r.output, maxFailures); r.err != nil {
			fmt.Fprintf(w, "\n=== what failed in %s\n%s\n", r.name, strings.Join(failures, "\n"))
		}
	}
}

// failureLine matches the lines in which go test, pytest, Node.js and make name a failure. The report repeats at most maxFailures of
// them for each step, because the end of a long log is all that some viewers show.
var failureLine = regexp.MustCompile(`(?m)^(?:--- FAIL: |FAIL\t|FAILED |ERROR \S+\.py|✖ |make\S*: \*\*\* ).*`)

const maxFailures = 10

// packageLine matches the last line that go test prints for a package.
var packageLine = regexp.MustCompile(`(?m)^(?:ok|FAIL)\s+github\.com/[^/]+/[^/\s]+(\S*)\s+([0-9.]+)s`)

// packageSeconds returns the time of each Go package in each step.
func packageSeconds(results []result) map[string]float64 {
	seconds := map[string]float64{}
	for _, r := range results {
		for _, match := range packageLine.FindAllStringSubmatch(r.output, -1) {
			if value, err := strconv.ParseFloat(match[2], 64); err == nil {
				seconds[fmt.Sprintf(".%s (%s)", match[1], r.name)] += value
			}
		}
	}
	return seconds
}

// printSteps prints the table of steps for --list.
func printSteps(w io.Writer, steps []step) {
	for _, s := range steps {
		fmt.Fprintf(w, "%s: %s\n", s.name, s.command)
		if s.always {
			fmt.Fprintln(w, "    always runs")
		}
		for paths := range slices.Chunk(slices.Compact(slices.Sorted(slices.Values(s.covers))), 5) {
			fmt.Fprintf(w, "    covers %s\n", strings.Join(paths, " "))
		}
	}
	fmt.Fprintln(w, "A change to any other file runs every suite.")
}
