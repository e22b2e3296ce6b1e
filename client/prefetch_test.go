package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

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

func inState(s *faulty.Server, ids []string, state carillonv1.ExecutionState) (n int) {
	for _, id := range ids {
		if s.Execution(id).GetState() == state {
			n++
		}
	}
	return n
}

// What is prefetched is bounded, is kept by heartbeats however long it waits, and begins in its order.
func TestPrefetchedExecutionsWaitWithTheirLeases(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := jobs(t, c, 8)
		var running atomic.Int32
		order := make(chan string, 8)
		stop := work(t, c, client.WorkerConfig{Concurrency: 1, Prefetch: 3}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			if running.Add(1) > 1 {
				t.Error("two run at once")
			}
			order <- e.JobID
			time.Sleep(2 * time.Minute)
			running.Add(-1)
			return nil, nil
		})
		time.Sleep(time.Minute)
		if n := inState(s, ids, leased); n != 4 {
			t.Errorf("%d are claimed, want one that runs and three that wait", n)
		}
		for _, id := range ids {
			e := until(t, s, id, succeeded)
			if ran := <-order; e.GetAttemptsTotal() != 1 || ran != e.GetJobId() {
				t.Errorf("%s was run in place of %s, which had %d attempts", ran, e.GetJobId(), e.GetAttemptsTotal())
			}
		}
		stop()
	})
}

func TestStoppingWorkerGivesBackWhatItHasPrefetched_W3(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := jobs(t, c, 6)
		began := make(chan struct{}, 6)
		stop := work(t, c, client.WorkerConfig{Concurrency: 2, Prefetch: 4, Grace: time.Hour}, func(context.Context, *client.Execution) ([]byte, error) {
			began <- struct{}{}
			time.Sleep(10 * time.Second)
			// The others did not have to wait for this one.
			if n := inState(s, ids, ready); n != 4 {
				t.Errorf("%d are given back", n)
			}
			return nil, nil
		})
		<-began
		<-began
		stop()
		for _, id := range ids[2:] {
			if e := s.Execution(id); e.GetState() != ready || e.GetAttempt() != 0 || e.GetAttempts()[0].GetOutcome() != carillonv1.Outcome_OUTCOME_RELEASED {
				t.Errorf("execution %v", e)
			}
		}
		if n := inState(s, ids[:2], succeeded); n != 2 {
			t.Errorf("%d of 2 are done", n)
		}
	})
}

func TestWhatIsLostOrCancelledWhileItWaitsIsNotRun(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := jobsWithLeases(t, c, time.Minute, 3*time.Second, time.Minute)
		release := make(chan struct{})
		stop := work(t, c, client.WorkerConfig{Concurrency: 1, Prefetch: 2}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			if e.ID == ids[0] {
				<-release
			}
			if e.ID == ids[2] {
				t.Error("what was cancelled ran")
			}
			return fmt.Append(nil, e.Attempt), nil
		})
		time.Sleep(time.Second)
		loseLease(s, ids[1])
		if _, err := c.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: ids[2]}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // the first still runs
		if n := s.Execution(ids[1]).GetAttempts()[0].GetOutcome(); n != carillonv1.Outcome_OUTCOME_LOST {
			t.Errorf("the lost attempt ended as %s", n)
		}
		close(release)
		if e := until(t, s, ids[1], succeeded); string(e.GetResult()) != "2" {
			t.Errorf("what was lost ran as attempt %s", e.GetResult())
		}
		stop()
		if e := s.Execution(ids[2]); e.GetState() != cancelled {
			t.Errorf("what was cancelled is %s", e.GetState())
		}
	})
}

func TestPlaceOfAHandlerThatPanicsIsTaken(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := jobs(t, c, 20)
		stop := work(t, c, client.WorkerConfig{Concurrency: 2, Prefetch: 5}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			if e.Attempt == 1 {
				panic("boom")
			}
			return nil, errors.Join()
		})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
	})
}

func TestALastAttemptIsNotPrefetched(t *testing.T) {
	for _, ordinary := range []int{0, 2} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			jobs(t, c, ordinary)
			var last []string
			for i := range 30 {
				last = append(last, create(t, c, client.Job{ID: fmt.Sprint("last-", i), Retry: &client.RetryPolicy{MaxAttempts: 1}}))
			}
			stop := work(t, c, client.WorkerConfig{Concurrency: 2, Prefetch: 10}, func(context.Context, *client.Execution) ([]byte, error) {
				time.Sleep(time.Second)
				defer time.Sleep(time.Second) // so that no other handler is ending meanwhile
				if n := inState(s, last, leased); n > 2 {
					t.Errorf("%d last attempts are leased to a worker with 2 slots", n)
				}
				return nil, nil
			})
			released := 0
			for _, id := range last {
				released += int(until(t, s, id, succeeded).GetAttemptsTotal()) - 1
			}
			if most := min(ordinary, 1) * 10; released > most {
				t.Errorf("after %d other jobs, %d last attempts were claimed and released, want at most %d", ordinary, released, most)
			}
			stop()
		})
	}
}
