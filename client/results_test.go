package client_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest/fake"
	"github.com/carillon-scheduler/carillon/internal/testutil/testrpc"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// slowJob is a transport to nodes with one job, which succeeds at a given time.
type slowJob struct {
	endsAt time.Time
	// refuse, if set, can fail a call before it waits.
	refuse func(host string, wait time.Duration) error
	// ignoresWait imitates a node of version 0.1.0. From reusedAt on, if that is set, the job's id names another job.
	ignoresWait bool
	reusedAt    time.Time

	mu    sync.Mutex
	calls int
}

func (j *slowJob) poll(ctx context.Context, host string, wait time.Duration) (*carillonv1.Execution, error) {
	j.mu.Lock()
	j.calls++
	j.mu.Unlock()
	if j.refuse != nil {
		if err := j.refuse(host, wait); err != nil {
			return nil, err
		}
	}
	if !j.ignoresWait {
		select {
		case <-time.After(min(wait, time.Until(j.endsAt))):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	e := &carillonv1.Execution{Id: "first", JobId: "a", Incarnation: 1, State: carillonv1.ExecutionState_EXECUTION_STATE_LEASED}
	if !time.Now().Before(j.endsAt) {
		e.State = carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	}
	return e, nil
}

func (j *slowJob) Do(r *http.Request) (*http.Response, error) {
	mux := http.NewServeMux()
	const waitJob, getExecution = carillonv1connect.ActivityServiceWaitJobProcedure, carillonv1connect.ExecutionServiceGetExecutionProcedure
	mux.Handle(waitJob, testrpc.Unary(waitJob,
		func(ctx context.Context, req *carillonv1.WaitJobRequest) (*carillonv1.WaitJobResponse, error) {
			if !j.reusedAt.IsZero() && time.Now().After(j.reusedAt) {
				if req.Incarnation == 1 {
					return nil, connect.NewError(connect.CodeNotFound, "another job has the id")
				}
				other := &carillonv1.Execution{Id: "second", Incarnation: 2, State: carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED}
				return &carillonv1.WaitJobResponse{Finished: true, Execution: other}, nil
			}
			e, err := j.poll(ctx, r.Host, req.Wait.AsDuration())
			return &carillonv1.WaitJobResponse{Execution: e}, err
		}))
	mux.Handle(getExecution, testrpc.Unary(getExecution,
		func(ctx context.Context, req *carillonv1.GetExecutionRequest) (*carillonv1.GetExecutionResponse, error) {
			e, err := j.poll(ctx, r.Host, req.Wait.AsDuration())
			return &carillonv1.GetExecutionResponse{Execution: e}, err
		}))
	w := httptest.NewRecorder()
	mux.ServeHTTP(w, r)
	return w.Result(), nil
}

// withSlowJob runs test in a bubble, with a client of two nodes whose job takes ten minutes.
func withSlowJob(t *testing.T, test func(*testing.T, *slowJob, *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		job := &slowJob{endsAt: time.Now().Add(10 * time.Minute)}
		c, err := client.New("n1:1,n2:1", client.WithTransport(job))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, job, c)
	})
}

func wantSucceeded(t *testing.T, e *carillonv1.Execution, err error) {
	t.Helper()
	if err != nil || e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || e.GetId() != "first" {
		t.Errorf("the wait ended with %v, %v", e, err)
	}
}

func TestWaitingForAQuickJobTakesOneCall(t *testing.T) {
	withSlowJob(t, func(t *testing.T, job *slowJob, c *client.Client) {
		job.endsAt = time.Now().Add(100 * time.Millisecond)
		e, err := c.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a"})
		if wantSucceeded(t, e, err); job.calls != 1 {
			t.Errorf("%d calls", job.calls)
		}
	})
}

func TestWaitingOutlastsTheDefaultTimeoutAndAFailover(t *testing.T) {
	withSlowJob(t, func(t *testing.T, job *slowJob, c *client.Client) {
		job.refuse = func(host string, _ time.Duration) error {
			if left := time.Until(job.endsAt); left < 5*time.Minute && (host == "n1:1" || left > 4*time.Minute+45*time.Second) {
				return fake.Fail(connect.CodeUnavailable, "no leader")
			}
			return nil
		}
		e, err := c.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a"})
		wantSucceeded(t, e, err)
	})
}

func TestWaitingGivesUpAfterAnOutageOfTheClientsTimeout(t *testing.T) {
	withSlowJob(t, func(t *testing.T, job *slowJob, c *client.Client) {
		downAt := time.Now().Add(time.Minute)
		job.refuse = func(string, time.Duration) error {
			if time.Now().Before(downAt) {
				return nil
			}
			return fake.Fail(connect.CodeUnavailable, "no leader")
		}
		e, err := c.WaitExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: "first"})
		if took := time.Since(downAt); !errors.Is(err, client.ErrUnavailable) || e == nil || (took-client.DefaultTimeout).Abs() > 3*time.Second {
			t.Errorf("%s into the outage, the wait ended with %v, %v", took, e, err)
		}
	})
}

func TestWaitingEndsWithItsLimitOrItsContext(t *testing.T) {
	withSlowJob(t, func(t *testing.T, _ *slowJob, c *client.Client) {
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
		withSlowJob(t, func(t *testing.T, job *slowJob, c *client.Client) {
			job.ignoresWait = !isFull
			job.refuse = func(_ string, wait time.Duration) error {
				if isFull && wait > 0 {
					return fake.Fail(connect.CodeResourceExhausted, "too many waiters", &carillonv1.RetryHint{RetryAfter: durationpb.New(time.Second)})
				}
				return nil
			}
			e, err := c.WaitExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: "first"})
			if wantSucceeded(t, e, err); job.calls > 600 {
				t.Errorf("%d calls in ten minutes", job.calls)
			}
		})
	}
}

func TestWaitJobStaysWithItsJobWhenTheIDIsReused(t *testing.T) {
	withSlowJob(t, func(t *testing.T, job *slowJob, c *client.Client) {
		job.reusedAt = time.Now().Add(time.Minute)
		e, err := c.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a"})
		if !errors.Is(err, client.ErrNotFound) || e.GetId() != "first" {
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
	withSlowJob(t, func(t *testing.T, job *slowJob, c *client.Client) {
		if _, err := c.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: "first", Wait: durationpb.New(time.Minute)}); err != nil || job.calls != 1 {
			t.Errorf("%d calls: %v", job.calls, err)
		}
	})
}
