package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func readExecution(t *testing.T, c *client.Client, id string) *carillonv1.Execution {
	t.Helper()
	e, err := c.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: id})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// The server's clock stands still, so only the worker's own timer can end the attempt.
func TestWorkerEnforcesTheAttemptTimeout(t *testing.T) {
	s := clienttest.Start(t)
	id := create(t, s.Client(), client.Job{AttemptTimeout: time.Second})
	s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		deadline, _ := ctx.Deadline()
		if e.AttemptTimeout != time.Second || deadline.Before(e.ReceivedTime.Add(time.Second)) || time.Until(deadline) > time.Second ||
			!e.Deadline().Equal(deadline) {
			t.Errorf("timeout %s, context deadline %s, lease deadline %s", e.AttemptTimeout, deadline, e.Deadline())
		}
		<-ctx.Done()
		if cause := context.Cause(ctx); !errors.Is(cause, client.ErrAttemptTimeout) {
			t.Errorf("cause %v", cause)
		}
		return nil, client.NonRetryable(fmt.Errorf("query: %w", ctx.Err()))
	})
	s.Advance(time.Millisecond)
	e := readExecution(t, s.Client(), id)
	if e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_RETRYING || e.GetAttempts()[0].GetOutcome() != carillonv1.Outcome_OUTCOME_TIMED_OUT ||
		e.GetError() != "attempt timed out after 1s: query: context deadline exceeded" {
		t.Errorf("execution %v", e)
	}
}

func TestHandlerLearnsOfATimeoutThatTheServerNoticedFirst(t *testing.T) {
	s := clienttest.Start(t)
	id := create(t, s.Client(), client.Job{AttemptTimeout: time.Hour, Lease: 2 * time.Hour})
	s.Advance(time.Millisecond)
	started, cause := make(chan *client.Execution, 1), make(chan error, 1)
	defer work(t, s.Client(), client.WorkerConfig{Grace: -1}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		started <- e
		<-ctx.Done()
		cause <- context.Cause(ctx)
		return nil, ctx.Err()
	})()
	running, deadline := <-started, s.Now().Add(time.Hour)
	if got := readExecution(t, s.Client(), id).GetAttemptDeadline().AsTime(); !got.Equal(deadline) {
		t.Errorf("attempt deadline %s, want %s", got, deadline)
	}
	goal := &carillonv1.AdvanceClockRequest_To{To: timestamppb.New(deadline)}
	if _, err := s.Client().AdvanceClock(t.Context(), &carillonv1.AdvanceClockRequest{Goal: goal}); err != nil {
		t.Fatal(err)
	}
	if err := running.SetProgress([]byte("sends a heartbeat")); err != nil {
		t.Fatal(err)
	}
	if err := <-cause; !errors.Is(err, client.ErrAttemptTimeout) {
		t.Errorf("cause %v", err)
	}
	if e := readExecution(t, s.Client(), id); e.GetError() != "attempt timed out after 1h" || e.GetAttemptDeadline() != nil {
		t.Errorf("execution %v", e)
	}
}

func TestTheTimeoutOfAStuckHandlerIsReportedOnce(t *testing.T) {
	s := clienttest.Start(t)
	id := create(t, s.Client(), client.Job{AttemptTimeout: time.Second, Retry: &client.RetryPolicy{MaxAttempts: 1}})
	s.Advance(time.Millisecond)
	unblock, deadLetters := make(chan struct{}), make(chan error, 2)
	config := client.WorkerConfig{
		StuckAfter: time.Millisecond, MaxStuck: -1, OnDeadLetter: func(_ context.Context, _ *client.Execution, err error) { deadLetters <- err },
	}
	stop := work(t, s.Client(), config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		<-unblock
		return nil, ctx.Err()
	})
	if err := <-deadLetters; !errors.Is(err, client.ErrAttemptTimeout) {
		t.Errorf("the dead letter's error is %v", err)
	}
	close(unblock)
	stop()
	if e := readExecution(t, s.Client(), id); e.GetError() != "attempt timed out after 1s: the handler cannot be stopped" {
		t.Errorf("execution %v", e)
	}
	if len(deadLetters) > 0 {
		t.Error("the dead letter was reported again when the handler returned")
	}
}
