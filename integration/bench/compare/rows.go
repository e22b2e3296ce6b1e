package main

import (
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"text/tabwriter"
)

// defaultRows fit in 15 minutes. The two interval rows share one calibration.
const defaultRows = "interval-on-time,interval-behind,caller"

// row is one workload of the comparison.
type row struct {
	name  string
	setup setup
	load  load
}

// setup is a kind of job on a cluster. Rows with the same setup share a calibration.
type setup struct {
	jobs          jobKind
	nodes, shards int
}

type jobKind string

const (
	oneShotJobs  jobKind = "one-shot"
	intervalJobs jobKind = "interval"
	cronJobs     jobKind = "cron"
)

// load is how a row's jobs fall due, relative to what the servers can run.
type load string

const (
	onTime    load = "on time"
	behind    load = "behind"
	outage    load = "after 30 s without workers"
	oneCaller load = "from one caller who waits for each"
)

var rows = []row{
	{"one-shot-on-time", setup{oneShotJobs, 1, 1}, onTime},
	{"one-shot-behind", setup{oneShotJobs, 1, 1}, behind},
	{"one-shot-on-time-16", setup{oneShotJobs, 1, 16}, onTime},
	{"one-shot-behind-16", setup{oneShotJobs, 1, 16}, behind},
	{"interval-on-time", setup{intervalJobs, 1, 1}, onTime},
	{"interval-behind", setup{intervalJobs, 1, 1}, behind},
	{"interval-on-time-16", setup{intervalJobs, 1, 16}, onTime},
	{"interval-behind-16", setup{intervalJobs, 1, 16}, behind},
	{"cron-on-time", setup{cronJobs, 1, 1}, onTime},
	{"cron-behind", setup{cronJobs, 1, 1}, behind},
	{"cron-on-time-16", setup{cronJobs, 1, 16}, onTime},
	{"cron-behind-16", setup{cronJobs, 1, 16}, behind},
	{"outage", setup{cronJobs, 1, 16}, outage},
	{"three-nodes-on-time", setup{oneShotJobs, 3, 1}, onTime},
	{"three-nodes-behind", setup{intervalJobs, 3, 1}, behind},
	{"caller", setup{oneShotJobs, 1, 1}, oneCaller},
}

func (s setup) String() string {
	return fmt.Sprintf("%s jobs, %s, %s", s.jobs, plural(s.nodes, "node"), plural(s.shards, "shard"))
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// selectRows returns the rows that match a comma-separated list of patterns, in the order of the list and without repeats.
func selectRows(patterns string) ([]row, error) {
	var selected []row
	for pattern := range strings.SplitSeq(patterns, ",") {
		matches, err := matchRows(strings.TrimSpace(pattern))
		if err != nil {
			return nil, err
		}
		for _, r := range matches {
			if !slices.Contains(selected, r) {
				selected = append(selected, r)
			}
		}
	}
	return selected, nil
}

func matchRows(pattern string) (matches []row, err error) {
	if pattern == "all" {
		return rows, nil
	}
	for _, r := range rows {
		ok, err := path.Match(pattern, r.name)
		if err != nil {
			return nil, fmt.Errorf("%q: %w", pattern, err)
		}
		if ok {
			matches = append(matches, r)
		}
	}
	if len(matches) == 0 {
		return nil, fmt.Errorf("%q matches no row; -list shows their names", pattern)
	}
	return matches, nil
}

func listRows(out io.Writer) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, r := range rows {
		about := fmt.Sprintf("%v, %s", r.setup, r.load)
		if slices.Contains(strings.Split(defaultRows, ","), r.name) {
			about += " (default)"
		}
		fmt.Fprintf(w, "%s\t%s\n", r.name, about)
	}
	w.Flush()
}
