package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
)

var once = durable.Policy{MaxAttempts: 1}

// ship runs a step that notes its calls, and fails with err.
func (f *fixture) ship(ctx context.Context, policy durable.Policy, err error) error {
	return errorOf(durable.RunWith(ctx, "ship", policy, func(context.Context) (int, error) {
		f.note("ship at", f.Now().Sub(clienttest.Epoch).Truncate(time.Minute))
		return 0, err
	}))
}

func isStepError(err error) bool { return errors.As(err, new(*durable.StepError)) }

func TestAStepIsRetriedUnderItsPolicyAndItsFailureIsReplayed(t *testing.T) {
	f := startWith(t, client.Job{Retry: &client.RetryPolicy{MaxAttempts: 1}})
	f.work(func(ctx context.Context) error {
		policy := durable.Policy{MaxAttempts: 4, InitialBackoff: time.Hour, MaxBackoff: 3 * time.Hour}
		err := f.ship(ctx, policy, fmt.Errorf("label: %w", &fs.PathError{Op: "open", Path: "a", Err: io.EOF}))
		if failed, ok := errors.AsType[*durable.StepError](err); ok {
			f.note(*failed)
		}
		return durable.Sleep(ctx, "nap", time.Hour)
	})
	f.Advance(day)
	const failure = "{ship label: open a: EOF *fs.PathError 4 false}"
	f.expectEvents("ship at 0s", "ship at 1h0m0s", "ship at 3h0m0s", "ship at 6h0m0s", failure, failure)
	f.expectState("parent", "SUCCEEDED")
}

func TestAFunctionsErrorCanChangeWhatThePolicyDoes(t *testing.T) {
	f := start(t)
	keys := map[string]bool{}
	calls := []func(context.Context) error{
		func(context.Context) error { return client.RetryAfter(io.EOF, 5*time.Hour) },
		func(context.Context) error { panic("boom") },
		func(ctx context.Context) error { <-ctx.Done(); return client.NonRetryable(ctx.Err()) },
	}
	f.work(func(ctx context.Context) error {
		policy := durable.Policy{MaxAttempts: 9, InitialBackoff: -1, Timeout: 200 * time.Millisecond}
		return errorOf(durable.RunWith(ctx, "ship", policy, func(ctx context.Context) (int, error) {
			f.note(f.Now().Sub(clienttest.Epoch).Truncate(time.Hour))
			call := calls[0]
			calls, keys[durable.Key(ctx)] = calls[1:], true
			return 0, call(ctx)
		}))
	})
	f.Advance(day)
	f.expectEvents("0s", "5h0m0s", "5h0m0s")
	e := f.expectState("parent", "DEAD")
	if e.GetError() != `step "ship" timed out in attempt 3: context deadline exceeded` || len(keys) != 1 {
		t.Errorf("the error is %q, and the keys are %v", e.GetError(), keys)
	}
}

func TestARequeueRepeatsAFailedStepUnlessItWasCompensated(t *testing.T) {
	for compensates, want := range map[bool][]string{false: {"ship at 1h0m0s"}, true: nil} {
		t.Run(fmt.Sprint(compensates), func(t *testing.T) {
			f := start(t)
			f.work(func(ctx context.Context) error {
				err := f.ship(ctx, once, io.EOF)
				if compensates && isStepError(err) {
					_, _ = durable.Run(ctx, "refund", returning(1))
					_ = durable.Sleep(ctx, "nap", time.Minute)
				}
				return fmt.Errorf("order: %w", err)
			})
			f.Advance(time.Hour)
			f.expectEvents("ship at 0s")
			f.requeue()
			f.expectEvents(want...)
		})
	}
}

func TestAFailedStepBesideAWaitIsReturnedWhenTheWaitEnds(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		err := durable.Parallel(ctx, func(ctx context.Context) error { return f.ship(ctx, once, io.EOF) }, sleeping("nap", time.Hour))
		if isStepError(err) {
			return errors.Join(err, f.step(ctx, "refund"), durable.Sleep(ctx, "settle", time.Hour))
		}
		return err
	})
	f.Advance(90 * time.Minute)
	f.expectEvents("ship at 0s", "refund")
	f.expectState("parent", "SUSPENDED")
	f.Advance(time.Hour)
	f.expectState("parent", "DEAD")
}

func TestAShutdownIsNotAFailureOfTheStep(t *testing.T) {
	f := start(t)
	f.config.Grace = -1
	begun := make(chan struct{})
	stop := f.work(func(ctx context.Context) error {
		_, _ = durable.RunWith(ctx, "ship", once, func(ctx context.Context) (int, error) {
			close(begun)
			<-ctx.Done()
			return 0, ctx.Err()
		})
		return nil
	})
	f.tick(time.Second)
	<-begun
	stop()
	f.work(func(ctx context.Context) error { return f.ship(ctx, once, nil) })
	f.Advance(0)
	f.expectEvents("ship at 0s")
	f.expectState("parent", "SUCCEEDED")
}

func TestAPolicyIsCheckedBeforeItsFunctionIsCalled(t *testing.T) {
	f := start(t)
	policies := map[string]durable.Policy{
		"limits":         {MaxAttempts: 1_000_000, InitialBackoff: 7 * day, MaxBackoff: 7 * day, Timeout: 30 * day},
		"shortest":       {InitialBackoff: time.Hour, MaxBackoff: time.Minute, Timeout: time.Millisecond},
		"MaxAttempts":    {MaxAttempts: 1_000_001},
		"InitialBackoff": {InitialBackoff: 7*day + 1},
		"MaxBackoff":     {MaxBackoff: 7*day + 1},
		"Timeout":        {Timeout: 30*day + 1},
		"ms":             {Timeout: time.Millisecond - 1},
	}
	f.config.Queues = []string{"cases"}
	f.Work(f.config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		return nil, f.ship(ctx, policies[e.JobID], nil)
	})
	for id := range policies {
		f.must(f.Client().Create(t.Context(), client.Job{ID: id, Queue: "cases"}))
	}
	f.Advance(time.Second)
	f.expectEvents("ship at 0s", "ship at 0s")
	for id := range policies {
		if id == "limits" || id == "shortest" {
			f.expectState(id, "SUCCEEDED")
		} else if e := f.expectState(id, "DEAD"); !strings.Contains(e.GetError(), id) {
			t.Errorf("%s failed with %q", id, e.GetError())
		}
	}
}
