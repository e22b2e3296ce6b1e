package client_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func jobs(t *testing.T, c *client.Client, n int) (ids []string) {
	t.Helper()
	return jobsWithLeases(t, c, slices.Repeat([]time.Duration{30 * time.Second}, n)...)
}

func jobsWithLeases(t *testing.T, c *client.Client, leases ...time.Duration) (ids []string) {
	t.Helper()
	for i, lease := range leases {
		ids = append(ids, create(t, c, client.Job{ID: fmt.Sprintf("%02d", i), Lease: lease}))
	}
	return ids
}

// overSlowLink makes each claim take 12 ms, as a round trip of 5 ms to the leader and another to its followers would.
func overSlowLink(s *faulty.Server) {
	delay := func(_ context.Context, call faulty.Call) error {
		if call.Method == "Claim" || call.Method == "Exchange" {
			time.Sleep(6 * time.Millisecond)
		}
		return nil
	}
	s.Before(delay)
	s.After(delay)
}

// shortOrLong is a handler that takes 10 ms, except that it never ends a job whose id begins with "long".
func shortOrLong(ctx context.Context, e *client.Execution) ([]byte, error) {
	if strings.HasPrefix(e.JobID, "long") {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	time.Sleep(10 * time.Millisecond)
	return nil, nil
}

// prefetchBehindALongJob starts a worker with one slot, and returns once job is waiting in it behind a long one.
func prefetchBehindALongJob(t *testing.T, s *faulty.Server, c *client.Client, job client.Job, h client.Handler) (id string, stop func()) {
	t.Helper()
	jobs(t, c, 20)
	time.Sleep(time.Second)
	long := create(t, c, client.Job{ID: "long"})
	time.Sleep(time.Second)
	id = create(t, c, job)
	overSlowLink(s)
	stop = work(t, c, client.WorkerConfig{Concurrency: 1, Grace: -1}, h)
	until(t, s, long, leased)
	until(t, s, id, leased)
	return id, stop
}

func TestADefaultWorkerKeepsItsSlotsBusyOverASlowLink(t *testing.T) {
	for prefetch, isBusy := range map[int]bool{0: true, -1: false} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			ids := jobs(t, c, 450)
			overSlowLink(s)
			var started atomic.Int32
			stop := work(t, c, client.WorkerConfig{Prefetch: prefetch}, func(context.Context, *client.Execution) ([]byte, error) {
				time.Sleep(time.Duration(20+started.Add(1)*37%61) * time.Millisecond)
				return nil, nil
			})
			time.Sleep(2 * time.Second) // of the bubble's clock, in which ten slots can run 400 jobs
			if n := started.Load(); n >= 380 != isBusy {
				t.Errorf("with Prefetch %d, %d jobs have started", prefetch, n)
			}
			for _, id := range ids {
				if e := until(t, s, id, succeeded); e.GetAttemptsTotal() != 1 {
					t.Errorf("%s has the attempts %v", id, e.GetAttempts())
				}
			}
			stop()
		})
	}
}

func TestJobsThatShouldNotWaitAreNotPrefetched(t *testing.T) {
	for name, c := range map[string]struct {
		job   client.Job
		takes time.Duration
	}{
		"long":         {client.Job{}, time.Second},
		"last attempt": {client.Job{Retry: &client.RetryPolicy{MaxAttempts: 1}}, 10 * time.Millisecond},
		"at most once": {client.Job{AtMostOnce: true}, 10 * time.Millisecond},
		"rate limit":   {client.Job{Queue: "limited"}, 10 * time.Millisecond},
	} {
		in(t, func(t *testing.T, s *faulty.Server, api *client.Client) {
			limited := &carillonv1.Queue{Name: "limited", StartRate: &carillonv1.Rate{Starts: 1000}}
			if _, err := api.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: limited}); err != nil {
				t.Fatal(err)
			}
			var ids []string
			for range 30 {
				ids = append(ids, create(t, api, c.job))
			}
			overSlowLink(s)
			config := client.WorkerConfig{Queues: []string{"default", "limited"}, Concurrency: 2}
			stop := work(t, api, config, func(_ context.Context, e *client.Execution) ([]byte, error) {
				if waited := time.Since(e.ReceivedTime); waited > 0 {
					t.Errorf("%s: a job has waited in the worker for %s", name, waited)
				}
				time.Sleep(c.takes)
				return nil, nil
			})
			for _, id := range ids {
				if e := until(t, s, id, succeeded); e.GetAttemptsTotal() != 1 {
					t.Errorf("%s: %s has the attempts %v", name, id, e.GetAttempts())
				}
			}
			stop()
		})
	}
}

func TestPrefetchedExecutionsStartInOrderWithTheirWholeTimeout(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var ids, ran []string
		for range 30 {
			ids = append(ids, create(t, c, client.Job{AttemptTimeout: time.Second}))
			time.Sleep(time.Millisecond)
		}
		overSlowLink(s)
		var longestWait time.Duration
		stop := work(t, c, client.WorkerConfig{Concurrency: 1}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			ran, longestWait = append(ran, e.ID), max(longestWait, time.Since(e.ReceivedTime))
			if deadline, _ := ctx.Deadline(); time.Until(deadline).Round(5*time.Millisecond) != time.Second {
				t.Errorf("%s has %s left", e.ID, time.Until(deadline))
			}
			return shortOrLong(ctx, e)
		})
		until(t, s, ids[len(ids)-1], succeeded)
		stop()
		if !slices.Equal(ran, ids) || longestWait < 10*time.Millisecond {
			t.Errorf("after waits of up to %s, the order is %v", longestWait, ran)
		}
	})
}

func TestAJobThatWaitsBehindALongOneIsReleased(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id, stop := prefetchBehindALongJob(t, s, c, client.Job{ID: "short"}, shortOrLong)
		defer stop()
		time.Sleep(250 * time.Millisecond)
		if e := s.Execution(id); e.GetState() != ready || e.GetAttempt() != 0 {
			t.Errorf("the short job is %v", e)
		}
		time.Sleep(time.Minute)
		if n := s.Execution(id).GetAttemptsTotal(); n != 1 {
			t.Errorf("the busy worker has claimed it %d times", n)
		}
	})
}

func TestStoppingWorkerGivesBackWhatItHasPrefetched_W3(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id, stop := prefetchBehindALongJob(t, s, c, client.Job{ID: "short"}, shortOrLong)
		stop()
		if e := s.Execution(id); e.GetState() != ready || e.GetAttempts()[0].GetOutcome() != carillonv1.Outcome_OUTCOME_RELEASED {
			t.Errorf("execution %v", e)
		}
	})
}

func TestACrashCostsAPrefetchedJobNoAttempt(t *testing.T) {
	for _, timeout := range []time.Duration{0, 2 * time.Second} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			job := client.Job{ID: "short", AttemptTimeout: timeout, Retry: &client.RetryPolicy{MaxAttempts: 2}}
			id, stop := prefetchBehindALongJob(t, s, c, job, shortOrLong)
			s.Before(func(_ context.Context, call faulty.Call) error {
				if call.Method == "Complete" || call.Method == "Exchange" || call.Method == "Heartbeat" {
					return faulty.Fail(connect.CodeUnavailable, "the worker has crashed")
				}
				return nil
			})
			stop()
			if lost := until(t, s, id, ready).GetAttempts()[0]; lost.GetOutcome() != carillonv1.Outcome_OUTCOME_LOST || !lost.GetPrefetched() {
				t.Errorf("with a timeout of %s, the attempt is %v", timeout, lost)
			}
		})
	}
}

func TestPlaceOfAHandlerThatPanicsIsTaken(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := jobs(t, c, 20)
		overSlowLink(s)
		stop := work(t, c, client.WorkerConfig{Concurrency: 2}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			if e.Attempt == 1 {
				panic("boom")
			}
			return nil, nil
		})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
	})
}
