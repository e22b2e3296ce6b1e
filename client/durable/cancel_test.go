package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (f *fixture) cancel() {
	f.t.Helper()
	for e, err := range f.Client().ListExecutions(f.t.Context(), &carillonv1.ListExecutionsRequest{JobId: "parent"}) {
		f.must(e, err)
		f.must(f.Client().CancelExecution(f.t.Context(), &carillonv1.CancelExecutionRequest{Id: e.GetId()}))
	}
}

func TestACancellationInterruptsEveryWaitAndAllowsACleanup(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	refunds := 0
	f.work(func(ctx context.Context) error {
		child, _ := durable.Start(ctx, "child", square, 2, client.Job{Schedule: client.After(9 * day)})
		interrupted := 0
		count := func(wait func(context.Context) error) func(context.Context) error {
			return func(ctx context.Context) error {
				err := wait(ctx)
				if errors.Is(err, durable.ErrCancelled) {
					interrupted++
				}
				return err
			}
		}
		err := durable.Parallel(ctx, count(awaitReply), count(sleeping("nap", 2*time.Hour)),
			count(func(ctx context.Context) error { return errorOf(child.Result(ctx)) }),
			count(func(ctx context.Context) error {
				return f.ship(ctx, durable.Policy{InitialBackoff: 2 * time.Hour}, io.EOF)
			}))
		if !errors.Is(err, durable.ErrCancelled) {
			return err
		}
		_ = durable.Sleep(ctx, "cool off", 3*time.Hour)
		return errors.Join(err, errorOf(durable.Run(ctx, "refund", func(context.Context) (int, error) {
			f.note("refund after", interrupted)
			refunds++
			if refunds == 1 {
				return 0, io.EOF
			}
			return 0, nil
		})))
	})
	f.Advance(time.Hour)
	f.cancel()
	f.Advance(4 * time.Hour)
	f.expectEvents("ship at 0s", "refund after 4", "refund after 4")
	f.expectState("parent", "CANCELLED")
}

func TestACancellationDuringAFunctionIsReturnedByTheNextCall(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	f.config.Middleware = []client.Middleware{clienttest.ForceReplays(t)}
	f.work(func(ctx context.Context) error {
		_ = f.step(ctx, "reserve")
		_, charged := durable.Run(ctx, "charge", func(context.Context) (int, error) {
			f.cancel()
			return 1, nil
		})
		shipped := f.step(ctx, "ship")
		_ = f.step(ctx, fmt.Sprint("refund ", charged, " ", errors.Is(shipped, durable.ErrCancelled)))
		return shipped
	})
	f.Advance(time.Hour)
	f.expectEvents("reserve", "refund <nil> true")
	f.expectState("parent", "CANCELLED")
}

// finishing makes a call again if the cancellation has interrupted it, and counts that.
func finishing(repeats *int, call func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := call(ctx); !errors.Is(err, durable.ErrCancelled) {
			return err
		}
		*repeats++
		return call(ctx)
	}
}

func TestACompensationThatReturnedTheCancellationCanBeMadeAgain(t *testing.T) {
	for _, test := range []struct{ cancelledIn, name string }{
		{"ship", "refund"}, {"refund", "refund"}, {"delay", "refund"}, {"delay", "x" + strings.Repeat("é", 63) + "y"},
	} {
		t.Run(fmt.Sprint(test.cancelledIn, len(test.name)), func(t *testing.T) {
			f := startWith(t, client.Job{CleanupTimeout: day})
			f.config.Middleware = []client.Middleware{clienttest.ForceReplays(t)}
			var keys []string
			ship := func(context.Context) (int, error) {
				if test.cancelledIn == "ship" {
					f.cancel()
				}
				return 0, client.NonRetryable(io.EOF)
			}
			refund := func(ctx context.Context) (int, error) {
				keys = append(keys, durable.Key(ctx))
				if len(keys) > 1 {
					return 0, nil
				}
				if test.cancelledIn == "refund" {
					f.cancel()
				}
				return 0, io.EOF
			}
			f.work(func(ctx context.Context) error {
				policy, repeats := durable.Policy{InitialBackoff: time.Hour}, 0
				_, err := durable.RunWith(ctx, "ship", policy, ship)
				if !errors.As(err, new(*durable.StepError)) {
					return err
				}
				compensate := func(ctx context.Context) error { return errorOf(durable.RunWith(ctx, test.name, policy, refund)) }
				if err := finishing(&repeats, compensate)(ctx); err != nil {
					return err
				}
				return f.step(ctx, fmt.Sprint("repeats ", repeats)) // a replay that counted otherwise would add a step
			})
			f.Advance(time.Minute)
			if test.cancelledIn == "delay" {
				f.cancel()
			}
			f.Advance(3 * time.Hour)
			f.expectEvents("repeats 1")
			f.expectState("parent", "CANCELLED")
			if len(keys) != 2 || keys[0] != keys[1] {
				t.Errorf("the refund had the keys %q, want the same one twice", keys)
			}
		})
	}
}

func TestASleepThatReturnedTheCancellationCanBeContinued(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	f.work(func(ctx context.Context) error {
		repeats := 0
		if err := finishing(&repeats, sleeping("nap", 3*time.Hour))(ctx); err != nil {
			return err
		}
		return f.step(ctx, fmt.Sprint("repeats ", repeats))
	})
	f.Advance(2 * time.Hour)
	f.cancel()
	f.Advance(time.Minute)
	f.expectEvents()
	f.Advance(time.Hour)
	f.expectEvents("repeats 1")
	f.expectState("parent", "CANCELLED")
}

func TestAStepWithoutAnEntryDoesNotBeginAfterACancellation(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	ship := func(context.Context) (int, error) {
		f.note("ship")
		f.cancel()
		return 0, io.EOF
	}
	f.work(func(ctx context.Context) error {
		_ = f.step(ctx, "charge")
		_, err := durable.Run(ctx, "ship", ship)
		if errors.Is(err, durable.ErrCancelled) {
			return errors.Join(f.step(ctx, "refund"), durable.Sleep(ctx, "pause", time.Hour), f.step(ctx, "notify"))
		}
		return err
	})
	f.Advance(3 * time.Hour)
	f.expectEvents("charge", "ship", "refund", "notify")
	f.expectState("parent", "CANCELLED")
}

func TestNewCallsReturnAKnownCancellationInEveryReplayAndCanBeMadeAgain(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	f.config.Middleware = []client.Middleware{clienttest.ForceReplays(t)}
	step := func(ctx context.Context) error { return f.step(ctx, "refund") }
	child := func(ctx context.Context) error {
		started, err := durable.Start(ctx, "child", square, 2, client.Job{})
		if err != nil {
			return err
		}
		return errorOf(started.Result(ctx))
	}
	handler := func(ctx context.Context) error {
		first, err := durable.Start(ctx, "first", square, 3, client.Job{Queue: "other"})
		if err != nil {
			return err
		}
		if _, err := first.Result(ctx); err != nil {
			return err
		}
		steps, children := 0, 0
		if err := durable.Parallel(ctx, finishing(&steps, step), finishing(&children, child)); err != nil {
			return err
		}
		return f.step(ctx, fmt.Sprint("repeats ", steps, children)) // a replay that counted otherwise would add a step
	}
	stop := f.work(handler)
	f.Advance(time.Minute)
	stop()
	f.config.Queues = []string{"other"}
	f.work(handler)
	f.Advance(time.Minute)
	f.cancel() // after the first child has ended, and before the parent has received that
	f.config.Queues = []string{"default"}
	f.work(handler)
	f.Advance(time.Hour)
	f.expectEvents("refund", "repeats 1 1")
	f.expectState("parent", "CANCELLED")
}
