package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// delayFirstClaim delays the response to the first claim, after the server has granted its leases.
func delayFirstClaim(s *faulty.Server, delay time.Duration) {
	s.After(func(_ context.Context, call faulty.Call) error {
		if call.Method == "Claim" && call.N == 1 {
			time.Sleep(delay)
		}
		return nil
	})
}

func TestAHandlerDoesNotStartUnderALeaseThatEndedOnItsWay(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{Lease: 3 * time.Second})
		delayFirstClaim(s, 5*time.Second)
		defer work(t, c, client.WorkerConfig{}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			if e.Attempt != 2 {
				t.Errorf("attempt %d has started", e.Attempt)
			}
			return nil, nil
		})()
		until(t, s, id, succeeded)
	})
}

func TestALongPollThatHasWaitedNeedsNoHeartbeat(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{Lease: 3 * time.Second, Schedule: client.After(25 * time.Second)})
		defer work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })()
		until(t, s, id, succeeded)
		if calls := s.Calls("Heartbeat"); calls != 0 {
			t.Errorf("%d heartbeat calls", calls)
		}
	})
}

func TestAStoppingWorkerReturnsAnUnconfirmedLeaseWithoutStartingIt(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{Lease: 30 * time.Second})
		delayFirstClaim(s, 20*time.Second)
		s.Before(func(_ context.Context, call faulty.Call) error {
			if call.Method == "Heartbeat" {
				return faulty.Fail(connect.CodeUnavailable, "no leader")
			}
			return nil
		})
		var starts atomic.Int32
		stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
			starts.Add(1)
			return nil, nil
		})
		time.Sleep(25 * time.Second)
		stop()
		if e := s.Execution(id); starts.Load() != 0 || e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_READY {
			t.Errorf("the handler has started %d times, and the execution is %v", starts.Load(), e)
		}
	})
}
