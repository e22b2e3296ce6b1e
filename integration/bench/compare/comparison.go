package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

// comparison runs rows on two servers.
type comparison struct {
	servers [2]server
	rows    []row
	runs    int
	quick   bool

	measure  measureFunc
	progress io.Writer
}

// trial is a row with its sizes and results.
type trial struct {
	row
	capacity capacity
	config   bench.Config
	// results holds each server's successful runs.
	results [2][]*bench.Result
	// failures holds the errors of the other runs, or of the calibration.
	failures []error
}

// run calibrates and measures all rows. A failure does not stop the other runs, but is part of the error.
// If ctx ends, the trials hold what was measured until then.
func (c *comparison) run(ctx context.Context) ([]*trial, error) {
	trials := c.plan(ctx)
	clock := newEstimate(trials, c.runs, time.Now())
	for _, t := range trials {
		if len(t.failures) == 0 {
			c.alternate(ctx, t, clock)
		}
	}
	var errs []error
	for _, t := range trials {
		for _, err := range t.failures {
			errs = append(errs, fmt.Errorf("%s: %w", t.name, err))
		}
	}
	if ctx.Err() != nil {
		errs = append(errs, errors.New("interrupted"))
	}
	return trials, errors.Join(errs...)
}

// plan sizes each row, and calibrates each setup once. It returns nothing if ctx ends.
func (c *comparison) plan(ctx context.Context) (trials []*trial) {
	type calibration struct {
		capacity capacity
		err      error
	}
	calibrations := map[setup]calibration{}
	if !c.quick {
		fmt.Fprintf(c.progress, "%s, %s of each binary: roughly %s with calibration\n",
			plural(len(c.rows), "row"), plural(c.runs, "run"), formatMinutes(roughTotal(c.rows, c.runs)))
	}
	for _, r := range c.rows {
		if c.quick {
			trials = append(trials, &trial{row: r, capacity: typicalCapacity, config: shrink(r.config(typicalCapacity))})
			continue
		}
		found, ok := calibrations[r.setup]
		switch {
		case r.load == oneCaller:
			found = calibration{}
		case !ok:
			found.capacity, found.err = c.calibrate(ctx, r.setup)
			calibrations[r.setup] = found
		}
		if ctx.Err() != nil {
			return nil
		}
		t := &trial{row: r, capacity: found.capacity, config: r.config(found.capacity)}
		if found.err != nil {
			t.fail(c.progress, found.err)
		}
		trials = append(trials, t)
	}
	return trials
}

// alternate runs a row on each server in turn, so that a change in the machine's speed affects both.
func (c *comparison) alternate(ctx context.Context, t *trial, clock *estimate) {
	for run := 1; run <= c.runs; run++ {
		for side, server := range c.servers {
			if ctx.Err() != nil {
				return
			}
			fmt.Fprintf(c.progress, "%s, run %d of %d, %s (about %s left)\n",
				t.name, run, c.runs, server.name, formatMinutes(clock.left(time.Now())))
			result, err := c.measure(ctx, server.with(t.config))
			clock.finished(t, side)
			switch {
			case err == nil:
				t.results[side] = append(t.results[side], result)
				fmt.Fprintf(c.progress, "  %s\n", describe(t.figures(), result))
			case ctx.Err() == nil || errors.Is(err, bench.ErrViolated):
				t.fail(c.progress, fmt.Errorf("run %d of %s: %w", run, server.name, err))
			}
		}
	}
}

func (t *trial) fail(progress io.Writer, err error) {
	t.failures = append(t.failures, err)
	fmt.Fprintf(progress, "  %s failed: %v\n", t.name, err)
}
