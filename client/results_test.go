package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// slowJob is a node with the job "a", which succeeds at a given time.
type slowJob struct {
	*faulty.Server
	execution string
	endsAt    time.Time
}

// withSlowJob runs test in a bubble, with a client of two addresses of a node whose job takes the given time.
func withSlowJob(t *testing.T, takes time.Duration, test func(*testing.T, slowJob, *client.Client)) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		job := slowJob{s, create(t, c, client.Job{ID: "a", Schedule: client.After(takes)}), time.Now().Add(takes)}
		defer work(t, c, client.WorkerConfig{}, idle)()
		test(t, job, dial(t, "n1:1,n2:1", client.WithTransport(s)))
	})
}

// onWait sets a hook for the calls that read the job's execution, which also gets their wait.
func (j slowJob) onWait(hook func(call faulty.Call, wait time.Duration) error) {
	j.Before(func(_ context.Context, call faulty.Call) error {
		if req, ok := call.Request.(interface{ GetWait() *durationpb.Duration }); ok && call.Method != "Claim" {
			return hook(call, req.GetWait().AsDuration())
		}
		return nil
	})
}

func (j slowJob) wantSucceeded(t *testing.T, e *carillonv1.Execution, err error) {
	t.Helper()
	if err != nil || e.GetState() != succeeded || e.GetId() != j.execution {
		t.Errorf("the wait ended with %v, %v", e, err)
	}
}

func TestWaitingForAQuickJobTakesOneCall(t *testing.T) {
	withSlowJob(t, 100*time.Millisecond, func(t *testing.T, job slowJob, c *client.Client) {
		e, err := c.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a"})
		job.wantSucceeded(t, e, err)
		if calls := job.Calls("WaitJob"); calls != 1 {
			t.Errorf("%d calls", calls)
		}
	})
}

func TestWaitingOutlastsTheDefaultTimeoutAndAFailover(t *testing.T) {
	withSlowJob(t, 10*time.Minute, func(t *testing.T, job slowJob, c *client.Client) {
		job.onWait(func(call faulty.Call, _ time.Duration) error {
			if left := time.Until(job.endsAt); left < 5*time.Minute && (call.Host == "n1:1" || left > 4*time.Minute+45*time.Second) {
				return faulty.Fail(connect.CodeUnavailable, "no leader")
			}
			return nil
		})
		e, err := c.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a"})
		job.wantSucceeded(t, e, err)
	})
}

func TestWaitingGivesUpAfterAnOutageOfTheClientsTimeout(t *testing.T) {
	withSlowJob(t, 10*time.Minute, func(t *testing.T, job slowJob, c *client.Client) {
		downAt := time.Now().Add(time.Minute)
		job.onWait(func(faulty.Call, time.Duration) error {
			if time.Now().Before(downAt) {
				return nil
			}
			return faulty.Fail(connect.CodeUnavailable, "no leader")
		})
		e, err := c.WaitExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: job.execution})
		if took := time.Since(downAt); !errors.Is(err, client.ErrUnavailable) || e == nil || (took-client.DefaultTimeout).Abs() > 3*time.Second {
			t.Errorf("%s into the outage, the wait ended with %v, %v", took, e, err)
		}
	})
}

func TestWaitingEndsWithItsLimitOrItsContext(t *testing.T) {
	withSlowJob(t, 10*time.Minute, func(t *testing.T, _ slowJob, c *client.Client) {
		for _, limit := range []time.Duration{0, 100 * time.Second} {
			began := time.Now()
			e, err := c.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a", Wait: durationpb.New(limit)})
			if !errors.Is(err, client.ErrNotFinished) || e == nil || time.Since(began) != limit {
				t.Errorf("a wait of %s ended after %s with %v, %v", limit, time.Since(began), e, err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
		defer cancel()
		if e, err := c.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: "a"}); !errors.Is(err, context.DeadlineExceeded) || e == nil {
			t.Errorf("the wait ended with %v, %v", e, err)
		}
	})
}

func TestWaitingIsPacedIfTheServerDoesNotWait(t *testing.T) {
	for _, isFull := range []bool{false, true} {
		withSlowJob(t, 10*time.Minute, func(t *testing.T, job slowJob, c *client.Client) {
			job.onWait(func(_ faulty.Call, wait time.Duration) error {
				if isFull && wait > 0 {
					return faulty.Fail(connect.CodeResourceExhausted, "too many waiters", hint(time.Second))
				}
				return faulty.Reply(&carillonv1.GetExecutionResponse{Execution: job.Execution(job.execution)})
			})
			e, err := c.WaitExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: job.execution})
			job.wantSucceeded(t, e, err)
			if calls := job.Calls("GetExecution"); calls > 600 {
				t.Errorf("%d calls in ten minutes", calls)
			}
		})
	}
}

func TestWaitJobStaysWithItsJobWhenTheIDIsReused(t *testing.T) {
	withSlowJob(t, 10*time.Minute, func(t *testing.T, job slowJob, c *client.Client) {
		job.onWait(func(call faulty.Call, _ time.Duration) error {
			if call.N == 3 {
				checked(c.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "a"}))
				create(t, c, client.Job{ID: "a"})
			}
			return nil
		})
		e, err := c.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a"})
		if !errors.Is(err, client.ErrNotFound) || e.GetId() != job.execution {
			t.Errorf("the wait ended with %v, %v", e, err)
		}
	})
}

func TestARedactedResultIsDenied(t *testing.T) {
	e := &carillonv1.Execution{State: carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED, Redacted: true}
	_, rawErr := client.ResultOf(e)
	_, typedErr := client.Kind[int, int]{}.Result(e)
	if !errors.Is(rawErr, client.ErrPermissionDenied) || !errors.Is(typedErr, client.ErrPermissionDenied) {
		t.Errorf("the errors are %v and %v", rawErr, typedErr)
	}
}

func TestGetExecutionAllowsTimeForItsWait(t *testing.T) {
	withSlowJob(t, 10*time.Minute, func(t *testing.T, job slowJob, c *client.Client) {
		_, err := c.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: job.execution, Wait: durationpb.New(time.Minute)})
		if calls := job.Calls("GetExecution"); err != nil || calls != 1 {
			t.Errorf("%d calls: %v", calls, err)
		}
	})
}
