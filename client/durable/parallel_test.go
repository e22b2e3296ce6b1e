package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
)

func awaitReply(ctx context.Context) error {
	_, _, err := durable.Wait[bool](ctx, "reply", 0)
	return err
}

func send(ctx context.Context, f func() error) error {
	return errorOf(durable.Run(ctx, "send", func(context.Context) (int, error) { return 0, f() }))
}

func failToSend(ctx context.Context) error { return send(ctx, func() error { return io.EOF }) }

// sendBesideWait fails a step while another goroutine waits. That cancels the group's context, which ends the wait.
func sendBesideWait(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return awaitReply(ctx) })
	group.Go(func() error { return failToSend(ctx) })
	return group.Wait()
}

// besideWaitReturning runs a branch after its sibling is suspended.
func besideWaitReturning(ctx context.Context, branch func(context.Context) error) error {
	suspended := make(chan struct{})
	return durable.Parallel(ctx,
		func(ctx context.Context) error { defer close(suspended); return awaitReply(ctx) },
		func(ctx context.Context) error { <-suspended; return branch(ctx) })
}

// besideWait is like besideWaitReturning, but ignores the error.
func besideWait(branch func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		_ = besideWaitReturning(ctx, branch)
		return nil
	}
}

func TestOnlyRealErrorsOverrideASuspension(t *testing.T) {
	f := start(t)
	cases := map[string]struct {
		cause    string // empty if the job must be suspended
		attempts uint32
		handle   func(context.Context) error
	}{
		"joined": {"", 1, func(ctx context.Context) error { return errors.Join(failToSend(ctx), awaitReply(ctx)) }},
		"formatted": {"send: EOF", 1, func(ctx context.Context) error {
			err := besideWaitReturning(ctx, failToSend)
			return client.NonRetryable(fmt.Errorf("send: %v", err))
		}},
		"handled": {"", 1, func(ctx context.Context) error { _ = failToSend(ctx); return fmt.Errorf("wait: %v", awaitReply(ctx)) }},
		"group":   {"EOF", 2, sendBesideWait},

		"branch-error":   {"EOF", 2, besideWait(failToSend)},
		"branch-nested":  {"EOF", 2, besideWait(func(ctx context.Context) error { return durable.Parallel(ctx, failToSend) })},
		"branch-final":   {"EOF", 1, besideWait(func(context.Context) error { return client.NonRetryable(io.EOF) })},
		"branch-panic":   {"boom", 2, besideWait(func(context.Context) error { panic("boom") })},
		"branch-exit":    {"Goexit", 2, besideWait(func(context.Context) error { runtime.Goexit(); return nil })},
		"branch-handled": {"", 1, besideWait(func(ctx context.Context) error { _ = failToSend(ctx); return nil })},
		"branch-asleep":  {"", 1, besideWait(func(ctx context.Context) error { _ = durable.Sleep(ctx, "nap", day); return io.EOF })},
		"branch-must":    {"", 1, besideWait(func(ctx context.Context) error { panic(durable.Sleep(ctx, "nap", day)) })},
	}
	f.config.Queues, f.config.Concurrency = []string{"cases"}, len(cases)
	f.Work(f.config, func(ctx context.Context, e *client.Execution) ([]byte, error) { return nil, cases[e.JobID].handle(ctx) })
	for id := range cases {
		retry := &client.RetryPolicy{MaxAttempts: 2}
		f.must(f.Client().Create(t.Context(), client.Job{ID: id, Queue: "cases", Retry: retry}))
	}
	f.Advance(time.Hour)
	for id, c := range cases {
		state := "DEAD"
		if c.cause == "" {
			state = "SUSPENDED"
		}
		if e := f.expectState(id, state); e.GetAttempt() != c.attempts || !strings.Contains(e.GetError(), c.cause) {
			t.Errorf("%s: attempt %d ended with %q, want attempt %d and %q", id, e.GetAttempt(), e.GetError(), c.attempts, c.cause)
		}
	}
}

func TestParallelBranchesWaitIndependently(t *testing.T) {
	f := start(t)
	remind := func(ctx context.Context) error {
		_ = durable.Sleep(ctx, "pause", day)
		_ = f.step(ctx, "remind")
		return nil
	}
	request := func(ctx context.Context) error { return errors.Join(f.step(ctx, "prepare"), f.step(ctx, "send")) }
	f.work(func(ctx context.Context) error {
		_ = besideWait(func(ctx context.Context) error {
			f.note(durable.Parallel(ctx, remind, request))
			return f.step(ctx, "escalate")
		})(ctx)
		return durable.Parallel(ctx, func(ctx context.Context) error { return f.step(ctx, "close") })
	})
	f.Advance(time.Hour)
	f.expectEvents("prepare", "send", durable.ErrSuspended.Error())
	f.Advance(day)
	f.expectEvents("remind", "<nil>", "escalate")
	f.signal("reply", "")
	f.Advance(0)
	f.expectEvents("<nil>", "close")
	f.expectState("parent", "SUCCEEDED")
}

func TestAFixedNumberOfBranchesLimitsAFanOut(t *testing.T) {
	f := start(t)
	f.config.Middleware = []client.Middleware{clienttest.ForceReplays(t)}
	f.work(func(ctx context.Context) error {
		items := make(chan int, 5)
		for i := range cap(items) {
			items <- i
		}
		close(items)
		work := func(ctx context.Context) error {
			for i := range items {
				_ = f.step(ctx, fmt.Sprint("item ", i))
				if err := durable.Sleep(ctx, fmt.Sprint("nap ", i), time.Duration(3-i%3)*time.Hour); err != nil {
					return err
				}
			}
			return nil
		}
		return durable.Parallel(ctx, work, work)
	})
	f.Advance(time.Minute)
	slices.Sort(f.events)
	f.expectEvents("item 0", "item 1")
	f.Advance(2 * time.Hour)
	f.expectEvents("item 2")
	f.Advance(day)
	f.expectState("parent", "SUCCEEDED")
}

func TestWorkThatASuspensionDisturbsGetsAWarning(t *testing.T) {
	handlers := map[string]func(context.Context) error{
		"branch": besideWait(sleeping("nap", 0)),
		"goroutine": func(ctx context.Context) error {
			var late errgroup.Group
			_ = awaitReply(ctx)
			late.Go(func() error { return durable.Sleep(ctx, "nap", 0) })
			return late.Wait()
		},
		"deadline": func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			return awaitReply(ctx)
		},
	}
	for name, handler := range handlers {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			f.noteWarnings()
			f.work(handler)
			f.Advance(time.Second)
			if name == "deadline" {
				f.expectEvents("warning about reply")
			} else {
				f.expectEvents("warning about")
			}
			f.expectState("parent", "SUSPENDED")
		})
	}
}
