// Package loop provides the helpers that the parts of a node use to run their background loops: wake-up signals, cancellable
// waits and goroutine groups. Everything in it is safe for concurrent use.
package loop

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/node/clock"
)

const (
	// Until checks every fastCheck during its first second, because most waits are short, and then every slowCheck.
	fastCheck = 5 * time.Millisecond
	slowCheck = 100 * time.Millisecond
)

// Signal wakes one goroutine that receives from it. Notifications that arrive before it wakes are merged into one.
type Signal chan struct{}

// NewSignal returns a Signal with no pending notification.
func NewSignal() Signal { return make(Signal, 1) }

// Notify wakes the receiver. It never blocks.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Wait waits for a notification. It returns false if ctx ends first.
func (s Signal) Wait(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-s:
		return true
	}
}

// Sleep returns nil after d, or ctx's error if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// NextTick waits for the next multiple of period, so that periodic loops share their wake-ups. It returns false if ctx ends first.
func NextTick(ctx context.Context, period time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-clock.Next(period):
		return true
	}
}

// Until polls condition until it holds, or returns ctx's error.
func Until(ctx context.Context, condition func() bool) error {
	for began := time.Now(); !condition(); {
		every := fastCheck
		if time.Since(began) >= time.Second {
			every = slowCheck
		}
		if err := Sleep(ctx, every); err != nil {
			return err
		}
	}
	return nil
}

// Group owns a set of goroutines. The first one that fails cancels the others.
type Group struct {
	group  *errgroup.Group
	ctx    context.Context
	cancel context.CancelFunc
}

// NewGroup returns an empty group.
func NewGroup() *Group {
	ctx, cancel := context.WithCancel(context.Background())
	group, ctx := errgroup.WithContext(ctx)
	return &Group{group, ctx, cancel}
}

// Start runs a goroutine until the group is cancelled. Its error is prefixed with name, and ignored after the cancellation.
func (g *Group) Start(name string, run func(context.Context) error) {
	g.group.Go(func() error {
		if err := run(g.ctx); err != nil && g.ctx.Err() == nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})
}

// Context ends when the group is cancelled or one of its goroutines fails.
func (g *Group) Context() context.Context { return g.ctx }

// Cancel tells the goroutines to stop, and does not wait for them.
func (g *Group) Cancel() { g.cancel() }

// Stop cancels the goroutines, waits for them, and returns the first failure.
func (g *Group) Stop() error {
	g.cancel()
	return g.group.Wait()
}
