package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestWorkerInAHurryEndsTheGrace_W3(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		hurry := make(chan struct{})
		config := client.WorkerConfig{Grace: time.Hour, Hurry: hurry}
		stop := work(t, c, config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			<-ctx.Done()
			return nil, context.Cause(ctx)
		})
		until(t, s, id, leased)
		began := time.Now()
		time.AfterFunc(5*time.Second, func() { close(hurry) })
		stop()
		if took := time.Since(began); took < 5*time.Second || took > 6*time.Second {
			t.Errorf("the worker ended after %s", took)
		}
		if e := s.Execution(id); e.GetState() != ready || e.GetAttempt() != 0 {
			t.Errorf("execution %v", e)
		}
		// Closed before the worker is to stop it does nothing until then.
		config.Grace = time.Minute
		stop = work(t, c, config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			time.Sleep(time.Minute)
			return nil, context.Cause(ctx)
		})
		until(t, s, id, succeeded)
		stop()
	})
}

// The server is away when the worker stops: what was done is told when it is back, within the grace and for at least 10 s.
func TestStoppingWorkerWaitsForTheServer(t *testing.T) {
	tests := map[string]struct {
		grace, hurry, away time.Duration
		state              carillonv1.ExecutionState
		most               time.Duration
	}{
		"within the grace":        {time.Minute, time.Hour, 50 * time.Second, succeeded, 55 * time.Second},
		"without a grace":         {-1, time.Hour, 7 * time.Second, succeeded, 10 * time.Second},
		"longer than the grace":   {time.Minute, time.Hour, 2 * time.Minute, leased, time.Minute},
		"until it is in a hurry":  {time.Hour, 30 * time.Second, 2 * time.Minute, leased, 30 * time.Second},
		"and at least 10 seconds": {time.Hour, 5 * time.Second, 2 * time.Minute, leased, 10 * time.Second},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
				id := create(t, c, client.Job{ID: "a", Lease: time.Hour})
				var log bytes.Buffer
				var mu sync.Mutex
				hurry, release := make(chan struct{}), make(chan struct{})
				config := client.WorkerConfig{Grace: test.grace, Hurry: hurry, Logger: slog.New(slog.NewTextHandler(locked{&mu, &log}, nil))}
				stop := work(t, c, config, func(context.Context, *client.Execution) ([]byte, error) {
					<-release
					return nil, nil
				})
				until(t, s, id, leased)
				back := time.Now().Add(test.away)
				s.Before(func(context.Context, faulty.Call) error {
					if time.Now().Before(back) {
						return faulty.Fail(connect.CodeUnavailable, "away")
					}
					return nil
				})
				began := time.Now()
				close(release)
				hurried := time.AfterFunc(test.hurry, func() { close(hurry) })
				stop()
				hurried.Stop()
				if took := time.Since(began); took > test.most {
					t.Errorf("the worker ended after %s", took)
				}
				if state := s.Execution(id).GetState(); state != test.state {
					t.Errorf("the execution is %s, want %s", state, test.state)
				}
				if lost := strings.Contains(log.String(), "completion not delivered"); lost != (test.state == leased) {
					t.Errorf("the log has:\n%s", &log)
				}
			})
		})
	}
}

// A handler finds that it cannot work now: what it has is given back, and no more is claimed until the gate opens.
func TestGateHoldsClaimsBack(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := []string{
			create(t, c, client.Job{ID: "a"}),
			create(t, c, client.Job{ID: "b"}),
		}
		var away atomic.Bool
		away.Store(true)
		opened := make(chan struct{})
		var asked []int
		config := client.WorkerConfig{Concurrency: 2, Gate: func(ctx context.Context, free int) int {
			asked = append(asked, free)
			if !away.Load() {
				return 1
			}
			if len(asked) == 1 {
				return 5 // more than is free is as much as is free
			}
			select {
			case <-opened:
				return 0 // asked again later
			case <-ctx.Done():
				return 1 // too late
			}
		}}
		stop := work(t, c, config, func(context.Context, *client.Execution) ([]byte, error) {
			if away.Load() {
				return nil, fmt.Errorf("not now: %w", client.Release(errors.New("away")))
			}
			return nil, nil
		})
		time.Sleep(10 * time.Minute)
		for _, id := range ids {
			if e := s.Execution(id); e.GetState() != ready || e.GetAttempt() != 0 || e.GetAttemptsTotal() != 1 {
				t.Errorf("execution %v", e)
			}
		}
		if n := s.Calls("Claim"); n != 1 {
			t.Errorf("%d claims", n)
		}
		began := time.Now()
		away.Store(false)
		close(opened)
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		if took := time.Since(began); took < time.Second || took > 2*time.Second {
			t.Errorf("it worked %s after the gate had opened", took)
		}
		stop()
		if asked[0] != 2 {
			t.Errorf("the gate was asked for %v", asked)
		}

		away.Store(true)
		stop = work(t, c, config, idle)
		time.Sleep(time.Minute)
		stop() // while the gate is closed
		if n := s.Calls("Claim"); n > 5 {
			t.Errorf("%d claims", n)
		}
	})
}

// The server counts the delay: a lease tells nothing of its clock when the claim was repeated, or when that clock is virtual.
func TestSnoozeForGoesByTheServersClock(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		s.After(func(_ context.Context, call faulty.Call) error {
			if call.Method == "Claim" && call.N == 1 {
				time.Sleep(8 * time.Second)
				return faulty.Fail(connect.CodeUnavailable, "the answer is lost")
			}
			return nil
		})
		stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
			return nil, client.SnoozeFor(time.Minute)
		})
		e := until(t, s, id, retrying)
		stop()
		if delay := e.GetNextTime().AsTime().Sub(e.GetAttempts()[0].GetEndTime().AsTime()); delay != time.Minute {
			t.Errorf("snoozed for %s", delay)
		}
	})
}
