package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeConnection passes each job to deliver.
type fakeConnection struct {
	connection
	jobs    []job
	deliver func(j job, handle func(string))
}

func (f *fakeConnection) createBatch(_ context.Context, jobs []job) error {
	f.jobs = jobs
	return nil
}

func (f *fakeConnection) work(_ context.Context, handle func(string)) error {
	for _, j := range f.jobs {
		f.deliver(j, handle)
	}
	return nil
}

func (f *fakeConnection) close() {}

func runOnFake(ctx context.Context, out io.Writer, deliver func(job, func(string))) error {
	dial := func(context.Context, profile) (connection, error) { return &fakeConnection{deliver: deliver}, nil }
	return plan{
		systems:   []system{{name: "fake", batchSize: 100, start: func(context.Context, *servers) (dialer, error) { return dial, nil }}},
		workloads: []workload{{"w", scheduled{jobs: 100}.run, []metric{throughput, p99Lateness}}},
		runs:      1,
		sizes:     sizes{lead: time.Second, divisor: 1},
	}.run(ctx, out)
}

func TestSlowDeliveryIsMeasuredFromTheDueTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		err := runOnFake(t.Context(), &out, func(j job, handle func(string)) {
			time.Sleep(max(0, time.Until(j.due)) + 2*time.Second)
			handle(payload(j.id))
		})
		if want := "jobs/s | 0.5 |\n| `w`: p99 lateness, ms | 198,000 |"; err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %v and\n%swant %q", err, &out, want)
		}
	})
}

func TestIncorrectDeliveryFailsTheRun(t *testing.T) {
	for want, deliver := range map[string]func(job, func(string)){
		"100 lost":      func(job, func(string)) {},
		"100 early":     func(j job, handle func(string)) { handle(payload(j.id)) },
		"100 altered":   func(j job, handle func(string)) { handle(payload(j.id)[:99]) },
		"99 duplicated": func(_ job, handle func(string)) { handle(payload(0)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			if err := runOnFake(t.Context(), io.Discard, deliver); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}

func TestInvalidPlansAreRejectedBeforeAnyServerStarts(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for args, want := range map[string]string{
		"-systems carillon:0":    "unknown system",
		"-systems carillon:3x":   "unknown system",
		"-systems carillon:6x12": "-binary",
		"-systems nats,river":    "add PostgreSQL's programs to PATH",
		"-workloads burst,other": "unknown workload",
		"-runs 0":                "must be positive",
		"burst":                  "unexpected argument",
	} {
		if _, err := parsePlan(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}
