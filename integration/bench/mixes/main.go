// Command mixes measures what ordinary features cost, relative to plain jobs on one shard. It needs Linux. Its arguments name the mixes
// to run, and mixes.go says how each differs from plain.
//
// Each mix gets a new cluster of three nodes, 10 producers, and 30 workers with 10 slots and a 10 ms handler. Phase A creates single jobs
// at random moments, and measures the time from enqueue to start. Phase B creates a backlog while no worker runs, and measures its drain.
// CPU time is that of all servers, or of the busiest. A run fails if it loses a job or starts one too often.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

var (
	serverBinary = flag.String("binary", "", "path of the server")
	port         = flag.Int("port", 23300, "first loopback port; each node takes one")
	profiles     = flag.String("profiles", "", "write each node's CPU profile of each phase to this `directory`")
	workerCount  = flag.Int("workers", 30, "worker clients, with 10 slots each")
	rotate       = flag.Bool("rotate", false, "give each client the addresses in another order, as a load balancer would spread them")
	rate         = flag.Float64("rate", 500, "jobs per second in phase A")
	liveFor      = flag.Duration("for", 6*time.Second, "length of phase A")
	backlog      = flag.Int("backlog", 20_000, "jobs in phase B")
	drainFor     = flag.Duration("cap", 10*time.Second, "maximum length of phase B")
	runs         = flag.Int("runs", 1, "rounds over all mixes; the table shows medians")
	output       = flag.String("o", os.DevNull, "append each run to this `file` as a line of JSON")
	quick        = flag.Bool("q", false, "smoke test, whose figures mean nothing")
)

// A result is one run of one mix. CPU time and log entries are per job.
type result struct {
	Mix          string  `json:"mix"`
	P50          float64 `json:"start_p50_ms"`
	P99          float64 `json:"start_p99_ms"`
	CallP99      float64 `json:"call_p99_ms"`
	LiveCPU      float64 `json:"live_cpu_us"`
	LiveBusiest  float64 `json:"live_busiest_cpu_us"`
	LiveEntries  float64 `json:"live_entries"`
	Drain        float64 `json:"drain_jobs_s"`
	DrainCPU     float64 `json:"drain_cpu_us"`
	DrainBusiest float64 `json:"drain_busiest_cpu_us"`
	DrainEntries float64 `json:"drain_entries"`
	Behind       int     `json:"behind"`
	Left         int     `json:"left"`
	Lost         int     `json:"lost"`
	Duplicates   int     `json:"duplicates"`
	LeaderMoved  bool    `json:"leader_moved"`
}

func main() {
	flag.Parse()
	if *quick {
		*rate, *liveFor, *backlog = 100, time.Second, 1000
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "mixes:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	if jobsIn(*liveFor) < 1 || *rate < 1 || *backlog < 1 || *runs < 1 {
		return errors.New("-rate, -for, -backlog and -runs must be positive")
	}
	chosen, err := choose(flag.Args())
	if err != nil {
		return err
	}
	if *serverBinary, err = filepath.Abs(*serverBinary); err != nil {
		return err
	}
	out, err := os.OpenFile(*output, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	results := map[string][]result{}
	var errs []error
	for _, m := range slices.Repeat(chosen, *runs) {
		began := time.Now()
		r, err := measure(ctx, m)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "%s: failed: %v\n", m.name, err)
			errs = append(errs, fmt.Errorf("%s: %w", m.name, err))
			continue
		}
		fmt.Fprintf(os.Stderr, "%s: %.0f s\n", m.name, time.Since(began).Seconds())
		results[m.name] = append(results[m.name], r)
		errs = append(errs, json.NewEncoder(out).Encode(r))
		if r.Lost+r.Duplicates > 0 {
			errs = append(errs, fmt.Errorf("%s: %d lost, %d duplicates", m.name, r.Lost, r.Duplicates))
		}
	}
	return errors.Join(append(errs, printTable(chosen, results), out.Close(), ctx.Err())...)
}

// choose returns plain and the named mixes, or all if there are no names.
func choose(names []string) (chosen []mix, err error) {
	var known []string
	for _, m := range mixes {
		known = append(known, m.name)
		if len(names) == 0 || m.name == "plain" || slices.Contains(names, m.name) {
			chosen = append(chosen, m)
		}
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("no mix %q; there are %s", name, strings.Join(known, ", "))
		}
	}
	return chosen, nil
}

type column struct {
	title, format string
	value         func(result) float64
}

var columns = []column{
	{"A p50 ms", "%.1f", func(r result) float64 { return r.P50 }},
	{"A p99 ms", "%.1f", func(r result) float64 { return r.P99 }},
	{"A call p99", "%.1f", func(r result) float64 { return r.CallP99 }},
	{"A µs/job", "%.0f", func(r result) float64 { return r.LiveCPU }},
	{"B jobs/s", "%.0f", func(r result) float64 { return r.Drain }},
	{"B µs/job", "%.0f", func(r result) float64 { return r.DrainCPU }},
	{"B busiest", "%.0f", func(r result) float64 { return r.DrainBusiest }},
}

func (c column) median(results []result) float64 {
	var values []float64
	for _, r := range results {
		values = append(values, c.value(r))
	}
	return quantile(values, .5)
}

func printTable(chosen []mix, results map[string][]result) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(w, "mix\t")
	for _, c := range columns {
		fmt.Fprint(w, c.title, "\t×\t")
	}
	fmt.Fprintln(w, "lost\tdup\t")
	for _, m := range chosen {
		own, plain := results[m.name], results["plain"]
		if len(own) == 0 {
			continue
		}
		fmt.Fprint(w, m.name, "\t")
		for _, c := range columns {
			ratio := "-"
			if len(plain) > 0 {
				ratio = fmt.Sprintf("%.2f", c.median(own)/c.median(plain))
			}
			fmt.Fprintf(w, c.format+"\t%s\t", c.median(own), ratio)
		}
		lost, duplicates, notes := 0, 0, ""
		for _, r := range own {
			lost, duplicates, notes = lost+r.Lost, duplicates+r.Duplicates, notes+r.notes()
		}
		fmt.Fprintf(w, "%d\t%d\t%s\n", lost, duplicates, notes)
	}
	return w.Flush()
}

func (r result) notes() (s string) {
	if r.Behind > 0 {
		s += fmt.Sprintf("  %d left after A", r.Behind)
	}
	if r.Left > 0 {
		s += fmt.Sprintf("  %d left after B", r.Left)
	}
	if r.LeaderMoved {
		s += "  leader moved"
	}
	return s
}
