package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/sony/gobreaker/v2"
)

// breaker is a circuit breaker for the host. It is closed until several requests fail
// in a row, then open for a pause, then half-open while one probe request tests the
// host. gobreaker implements the states; this type adds gate, with which a worker
// waits until requests are allowed.
type breaker struct {
	states *gobreaker.TwoStepCircuitBreaker[struct{}]
	pause  time.Duration
	log    *slog.Logger
	// changed is signalled when gate should recheck the state. One goroutine waits on
	// it.
	changed chan struct{}

	mu     sync.Mutex
	opened time.Time
	// openings counts how many times the breaker has opened.
	openings uint64
}

// newBreaker makes a breaker that opens after config.Failures consecutive failures, or at the first one while endpointDown is true.
func newBreaker(host string, config Config, endpointDown func() bool) *breaker {
	b := &breaker{pause: config.Pause, log: config.Logger, changed: make(chan struct{}, 1)}
	b.states = gobreaker.NewTwoStepCircuitBreaker[struct{}](gobreaker.Settings{
		Name: host, MaxRequests: 1, Timeout: config.Pause,
		ReadyToTrip:   func(c gobreaker.Counts) bool { return int(c.ConsecutiveFailures) >= config.Failures || endpointDown() },
		IsExcluded:    func(err error) bool { return errors.Is(err, errInterrupted) || errors.Is(err, errThrottled) },
		OnStateChange: b.stateChanged,
	})
	return b
}

// stateChanged logs a state change and wakes gate. It is called under gobreaker's
// lock.
func (b *breaker) stateChanged(_ string, from, to gobreaker.State) {
	b.mu.Lock()
	defer b.mu.Unlock()
	level := slog.LevelInfo
	if to == gobreaker.StateOpen {
		level = slog.LevelWarn
		b.opened = time.Now()
		b.openings++
	}
	b.log.Log(context.Background(), level, "circuit breaker changed state", "from", from.String(), "to", to.String())
	b.notify()
}

// notify wakes gate.
func (b *breaker) notify() {
	select {
	case b.changed <- struct{}{}:
	default:
	}
}

// allow admits a request, or returns an error if the breaker rejects it. The caller
// must pass the request's verdict to done. probe is true if the breaker is half-open.
func (b *breaker) allow() (done func(verdict error), probe bool, err error) {
	probe = b.states.State() == gobreaker.StateHalfOpen
	finished, err := b.states.Allow()
	if err != nil {
		return nil, false, fmt.Errorf("breaker of %s: %w", b.states.Name(), err)
	}
	return func(verdict error) {
		finished(verdict)
		b.notify()
	}, probe, nil
}

// gate blocks until requests are allowed and returns how many, or 0 if ctx ends.
func (b *breaker) gate(ctx context.Context, free int) int {
	for {
		wait := time.Duration(-1)
		switch b.states.State() {
		case gobreaker.StateClosed:
			return free
		case gobreaker.StateHalfOpen:
			if c := b.states.Counts(); c.Requests == c.TotalExclusions {
				return 1
			}
		case gobreaker.StateOpen:
			b.mu.Lock()
			wait = max(0, time.Until(b.opened.Add(b.pause))) + time.Millisecond // gobreaker changes state only after the timeout, not at it
			b.mu.Unlock()
		}
		if !b.sleep(ctx, wait) {
			return 0
		}
	}
}

// sleep blocks until changed is signalled or, unless it is negative, wait has passed.
// It returns false if ctx ended.
func (b *breaker) sleep(ctx context.Context, wait time.Duration) bool {
	var timeUp <-chan time.Time
	if wait >= 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		timeUp = timer.C
	}
	select {
	case <-b.changed:
	case <-timeUp:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (b *breaker) opens() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return float64(b.openings)
}
