package durable_test

import (
	"context"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
)

// These tests linger for a minute, so a handler that fails to stop lingering makes Advance time out.

func TestShortWaitsNeedNoFurtherAttempt(t *testing.T) {
	f := start(t, clienttest.RealClock())
	f.config.Concurrency, f.config.Linger = 3, time.Minute
	f.work(func(ctx context.Context) error {
		f.note("attempt")
		_ = durable.Sleep(ctx, "nap", 20*time.Millisecond)
		_, _ = durable.RunWith(ctx, "flaky", durable.Policy{InitialBackoff: 20 * time.Millisecond}, func(context.Context) (int, error) {
			return 0, io.EOF
		})
		child, _ := durable.Start(ctx, "child", square, 3, client.Job{})
		f.note(child.Result(ctx))
		return durable.Parallel(ctx, awaitReply, func(ctx context.Context) error {
			defer f.signal("reply", "")
			return durable.Sleep(ctx, "pause", 20*time.Millisecond)
		})
	})
	f.awaitEnd("SUCCEEDED")
	f.expectEvents("attempt", "9 <nil>")
}

func TestAHandlerDoesNotLingerInVain(t *testing.T) {
	cases := map[string]struct {
		slots  int
		job    client.Job
		handle func(context.Context) error
	}{
		"long sleep":      {2, client.Job{}, sleeping("nap", time.Hour)},
		"no free slot":    {1, client.Job{}, awaitReply},
		"attempt timeout": {2, client.Job{AttemptTimeout: 100 * time.Second}, awaitReply},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			f := startWith(t, c.job)
			f.config.Concurrency, f.config.Linger = c.slots, time.Minute
			f.work(c.handle)
			f.Advance(time.Second)
			f.expectState("parent", "SUSPENDED")
		})
	}
}

func TestLingeringEndsWhenTheSlotIsNeededOrTheWorkerStops(t *testing.T) {
	for _, reason := range []string{"slot", "stop"} {
		t.Run(reason, func(t *testing.T) {
			f := start(t)
			f.config.Concurrency, f.config.Linger = 2, time.Minute
			polling := make(chan struct{})
			onPoll := sync.OnceFunc(func() { close(polling) })
			var attempts atomic.Int32
			stop := f.workThrough(func(method string) error {
				if method == "AwaitJournal" {
					onPoll()
				}
				return nil
			}, func(ctx context.Context) error {
				if attempts.Add(1) > 1 {
					return nil
				}
				return awaitReply(ctx)
			})
			f.tick(time.Second)
			<-polling
			if reason == "stop" {
				stop()
			} else {
				f.must(f.Client().Create(t.Context(), client.Job{ID: "other"}))
				f.tick(time.Second)
				f.Advance(0)
			}
			f.expectState("parent", "SUSPENDED")
		})
	}
}

func TestLingerIsAtMostAMinute(t *testing.T) {
	f := start(t)
	f.config.Linger = time.Minute + 1
	err := client.NewWorker(f.Client(), f.config, client.Mux(nil)).Validate()
	if err == nil || !strings.Contains(err.Error(), "linger") {
		t.Errorf("Validate returned %v", err)
	}
}
