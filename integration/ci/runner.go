package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

// A runner runs the steps once. It continues after a failure, so that it reports all of them.
type runner struct {
	root    string
	steps   []step
	records records
	// all runs the suites that have a record too.
	all bool
	// only is a part of the names of the steps to run after the setup. It is empty for all of them.
	only    string
	execute func(context.Context, step) outcome
	// tools describes the installed tools. It is called after the setup, which installs them.
	tools func(context.Context) (string, error)

	mu      sync.Mutex // guards out and results
	out     io.Writer
	results []result
}

// run runs the setup, and then one computing step and one waiting step at a time. It returns an error if any step failed.
func (r *runner) run(ctx context.Context) error {
	began := time.Now()
	defer func() { printReport(r.out, r.results, time.Since(began)) }()

	r.runLane(ctx, setup, func(s step) { r.runStep(ctx, s) })
	tools, err := r.tools(ctx)
	if err != nil {
		return fmt.Errorf("list the tools: %w", err)
	}
	check := func(s step) {
		if s.always {
			r.runStep(ctx, s)
		} else if err := r.runSuite(ctx, s, tools); err != nil {
			r.finish(result{name: s.name + " (its record)", outcome: outcome{err: err}})
		}
	}
	var lanes sync.WaitGroup
	lanes.Go(func() { r.runLane(ctx, computing, check) })
	lanes.Go(func() { r.runLane(ctx, waiting, check) })
	lanes.Wait()

	var failed []string
	for _, result := range r.results {
		if result.err != nil {
			failed = append(failed, result.name)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("failed: %s", strings.Join(failed, "; "))
	}
	return ctx.Err()
}

func (r *runner) runLane(ctx context.Context, l lane, run func(step)) {
	for _, s := range r.steps {
		if s.lane == l && (l == setup || strings.Contains(s.name, r.only)) && ctx.Err() == nil {
			run(s)
		}
	}
}

// runSuite runs a suite unless it has a record, and records that it passed. The error concerns the record, and not the suite.
func (r *runner) runSuite(ctx context.Context, s step, tools string) error {
	before, err := r.fingerprint(ctx, s, tools)
	if err != nil {
		return err
	}
	if !r.all && r.records.has(before) {
		r.finish(result{name: s.name, skipped: true})
		return nil
	}
	// A suite that fails or is interrupted under --all must not be skipped next time.
	if err := r.records.remove(before); err != nil {
		return err
	}
	if !r.runStep(ctx, s) {
		return nil
	}
	after, err := r.fingerprint(ctx, s, tools)
	if err != nil {
		return err
	}
	if after != before {
		r.printf("\n=== %s: not recorded, because its files changed while it ran\n", s.name)
		return nil
	}
	return r.records.add(before)
}

func (r *runner) fingerprint(ctx context.Context, s step, tools string) (string, error) {
	files, err := readCheckout(ctx, r.root)
	if err != nil {
		return "", err
	}
	return fingerprint(s, r.steps, tools, files), nil
}

// runStep reports whether the step passed.
func (r *runner) runStep(ctx context.Context, s step) bool {
	r.printf("\n=== %s: started at %s (%s)\n", s.name, time.Now().UTC().Format(time.TimeOnly), s.command)
	outcome := r.execute(ctx, s)
	r.finish(result{name: s.name, outcome: outcome})
	return outcome.err == nil
}

func (r *runner) finish(result result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results = append(r.results, result)
	printResult(r.out, result)
}

func (r *runner) printf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, format, args...)
}
