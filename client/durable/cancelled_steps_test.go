package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client/durable"
)

// The handler cancels only in its first run, as if a replay were slower to get there.
func TestAStepThatItsHandlerCancelledDoesNotRunAfterTheRefund(t *testing.T) {
	runWith := func(ctx context.Context, name string, f func(context.Context) (int, error)) (int, error) {
		return durable.RunWith(ctx, name, durable.Policy{MaxAttempts: 5}, f)
	}
	for name, c := range map[string]struct {
		run     func(context.Context, string, func(context.Context) (int, error)) (int, error)
		charges int
	}{
		"before its call":                {durable.Run[int], 0},
		"in its function":                {durable.Run[int], 1},
		"before its call, with a policy": {runWith, 0},
		"in its function, with a policy": {runWith, 1},
		"in its retry":                   {runWith, 2},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			calls, isReplay := 0, false
			f.work(func(ctx context.Context) error {
				cancellable, cancel := context.WithCancel(ctx)
				defer cancel()
				if c.charges == 0 && !isReplay {
					cancel()
				}
				_, err := c.run(cancellable, "charge", func(context.Context) (int, error) {
					f.note("charge")
					if calls++; calls < c.charges {
						return 0, io.EOF
					}
					cancel()
					return 0, context.Canceled
				})
				if !errors.Is(err, context.Canceled) {
					return fmt.Errorf("charge was not cancelled: %w", err)
				}
				isReplay = true
				return errors.Join(f.step(ctx, "refund"), durable.Sleep(ctx, "settle", time.Minute))
			})
			f.Advance(time.Hour)
			f.expectEvents(append(slices.Repeat([]string{"charge"}, c.charges), "refund")...)
			f.expectState("parent", "SUCCEEDED")
		})
	}
}

func TestAStepThatItsHandlerCancelledRunsInTheRetryOfTheJob(t *testing.T) {
	f := start(t)
	isFirst := true
	f.work(func(ctx context.Context) error {
		cancellable, cancel := context.WithCancel(ctx)
		defer cancel()
		if isFirst {
			cancel()
		}
		isFirst = false
		return errorOf(durable.RunWith(cancellable, "charge", durable.Policy{MaxAttempts: 1}, func(context.Context) (int, error) {
			f.note("charge")
			return 0, nil
		}))
	})
	f.Advance(time.Hour)
	f.expectEvents("charge")
	f.expectState("parent", "SUCCEEDED")
}
