package client_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestOnDeadLetterIsCalledOnlyForTheFinalFailure(t *testing.T) {
	s := clienttest.Start(t)
	create(t, s.Client(), client.Job{Retry: &client.RetryPolicy{MaxAttempts: 3}})
	declined := errors.New("declined")
	var attempts []uint32
	config := client.WorkerConfig{Queues: []string{"default"}}
	config.OnDeadLetter = func(_ context.Context, e *client.Execution, err error) {
		attempts = append(attempts, e.Attempt)
		if !errors.Is(err, declined) {
			t.Errorf("error %v", err)
		}
	}
	stop := s.Work(config, func(context.Context, *client.Execution) ([]byte, error) { return nil, declined })
	s.Advance(time.Hour)
	stop()
	if !slices.Equal(attempts, []uint32{3}) {
		t.Errorf("called for the attempts %v", attempts)
	}
}

func TestOnDeadLetterIsCalledForALastTimeoutThatTheServerNoticedFirst(t *testing.T) {
	for name, c := range map[string]struct {
		job   client.Job
		calls int
	}{
		"last attempt": {client.Job{Retry: &client.RetryPolicy{MaxAttempts: 1}}, 1},
		"at most once": {client.Job{AtMostOnce: true}, 1},
		"retried":      {client.Job{Retry: &client.RetryPolicy{MaxAttempts: 2}}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := clienttest.Start(t)
			c.job.AttemptTimeout, c.job.Lease = time.Hour, 2*time.Hour
			create(t, s.Client(), c.job)
			s.Advance(time.Millisecond)
			calls, started, interrupted := 0, make(chan *client.Execution, 1), make(chan struct{})
			config := client.WorkerConfig{Grace: -1, OnDeadLetter: func(context.Context, *client.Execution, error) { calls++ }}
			stop := work(t, s.Client(), config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
				if e.Attempt > 1 {
					return nil, nil
				}
				started <- e
				<-ctx.Done()
				close(interrupted)
				return nil, ctx.Err()
			})
			running := <-started
			goal := &carillonv1.AdvanceClockRequest_By{By: durationpb.New(time.Hour)}
			if _, err := s.Client().AdvanceClock(t.Context(), &carillonv1.AdvanceClockRequest{Goal: goal}); err != nil {
				t.Fatal(err)
			}
			if err := running.SetProgress([]byte("sends a heartbeat")); err != nil {
				t.Fatal(err)
			}
			<-interrupted
			stop()
			if calls != c.calls {
				t.Errorf("called %d times, want %d", calls, c.calls)
			}
		})
	}
}
