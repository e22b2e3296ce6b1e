package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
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

// failing returns a function that notes its calls, and fails in the first few.
func (f *fixture) failing(name string, failures int, before func()) func(context.Context) (int, error) {
	return func(context.Context) (int, error) {
		f.note(name)
		before()
		failures--
		if failures >= 0 {
			return 0, io.EOF
		}
		return 0, nil
	}
}

func TestACancellationDoesNotInterruptTheCompensationsForAFailure(t *testing.T) {
	for _, cancelledIn := range []string{"ship", "refund", "a delay"} {
		t.Run(cancelledIn, func(t *testing.T) {
			f := startWith(t, client.Job{CleanupTimeout: day})
			f.config.Middleware = []client.Middleware{clienttest.ForceReplays(t)}
			cancelIn := func(step string) func() {
				return func() {
					if step == cancelledIn {
						f.cancel()
					}
				}
			}
			ship, refund := f.failing("ship", 1, cancelIn("ship")), f.failing("refund", 1, cancelIn("refund"))
			f.work(func(ctx context.Context) error {
				return durable.Parallel(ctx, awaitReply, func(ctx context.Context) error {
					_, err := durable.RunWith(ctx, "ship", durable.Policy{MaxAttempts: 1}, ship)
					if !isStepError(err) {
						return err
					}
					if _, err := durable.RunWith(ctx, "refund", durable.Policy{InitialBackoff: time.Hour}, refund); err != nil {
						return err
					}
					return f.step(ctx, "release")
				})
			})
			f.Advance(time.Minute)
			cancelIn("a delay")()
			f.Advance(3 * time.Hour)
			f.expectEvents("ship", "refund", "refund", "release")
			f.expectState("parent", "CANCELLED")
		})
	}
}

func TestACancellationDoesNotInterruptTheCompensationForAFailedChild(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	f.work(func(ctx context.Context) error {
		child, err := durable.Start(ctx, "child", square, -1, client.Job{})
		if err == nil {
			_, err = child.Result(ctx)
		}
		if errors.As(err, new(*durable.ChildError)) {
			return errors.Join(errorOf(durable.Run(ctx, "refund", f.failing("refund", 0, f.cancel))), f.step(ctx, "release"))
		}
		return err
	})
	f.Advance(time.Hour)
	f.expectEvents("refund", "release")
}

func TestAnInterruptedStepIsNamed(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	f.work(func(ctx context.Context) (err error) {
		defer func() { err = f.step(ctx, "unlock") }()
		return errorOf(durable.Run(ctx, "work", f.failing("work", 0, f.cancel)))
	})
	f.Advance(time.Hour)
	explained, err := f.Client().ExplainJob(t.Context(), &carillonv1.ExplainJobRequest{Id: "parent"})
	f.must(explained, err)
	attempts := f.expectState("parent", "CANCELLED").GetAttempts()
	for _, text := range []string{explained.GetExplanations()[0].GetMessage(), attempts[0].GetError()} {
		if !strings.Contains(text, `"unlock"`) {
			t.Errorf("%q does not name the step", text)
		}
	}
}

func TestAnInterruptedRetryCanBeContinued(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	f.config.Middleware = []client.Middleware{clienttest.ForceReplays(t)}
	unlock := f.failing("unlock", 1, func() {})
	f.work(func(ctx context.Context) error {
		repeats := 0
		step := func(ctx context.Context) error {
			return errorOf(durable.RunWith(ctx, "unlock", durable.Policy{InitialBackoff: time.Hour}, unlock))
		}
		if err := finishing(&repeats, step)(ctx); err != nil {
			return err
		}
		return f.step(ctx, fmt.Sprint("repeats ", repeats)) // a replay that counted otherwise would add a step
	})
	f.Advance(time.Minute)
	f.cancel()
	f.Advance(3 * time.Hour)
	f.expectEvents("unlock", "unlock", "repeats 1")
}

// undoing runs a step of its own if a call returns the cancellation.
func (f *fixture) undoing(name string, call func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		err := call(ctx)
		if errors.Is(err, durable.ErrCancelled) {
			return errors.Join(f.step(ctx, "undo "+name), err)
		}
		return err
	}
}

func TestASlowBranchOfAReplayStillReceivesItsCancellation(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	var attempts atomic.Int32
	f.work(func(ctx context.Context) error {
		attempt, isUndone := attempts.Add(1), make(chan struct{})
		_, _ = durable.Run(ctx, "charge", f.failing("charge", 0, f.cancel))
		_ = durable.Parallel(ctx, func(ctx context.Context) error {
			defer close(isUndone)
			return f.undoing("pack", func(ctx context.Context) error { return f.step(ctx, "pack") })(ctx)
		}, func(ctx context.Context) error {
			if attempt > 1 {
				<-isUndone
			}
			return f.step(ctx, "ship")
		})
		return durable.Sleep(ctx, "pause", time.Hour)
	})
	f.Advance(3 * time.Hour)
	f.expectEvents("charge", "undo pack")
	f.expectState("parent", "CANCELLED")
}

func TestARenamedStepReceivesTheCancellationOfItsPredecessor(t *testing.T) {
	f := startWith(t, client.Job{CleanupTimeout: day})
	var attempts atomic.Int32
	f.work(func(ctx context.Context) error {
		name := fmt.Sprint("ship ", attempts.Add(1))
		_, _ = durable.Run(ctx, "charge", f.failing("charge", 0, f.cancel))
		_ = f.undoing("ship", func(ctx context.Context) error { return f.step(ctx, name) })(ctx)
		return durable.Sleep(ctx, "pause", time.Hour)
	})
	f.Advance(3 * time.Hour)
	f.expectEvents("charge", "undo ship")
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
