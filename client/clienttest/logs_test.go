package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// runLogging starts a job and a worker, and returns the request for the execution's logs.
func runLogging(t *testing.T, srv *clienttest.Server, job client.Job, capture bool, handler client.Handler) *carillonv1.GetExecutionLogsRequest {
	t.Helper()
	if _, err := srv.Client().Create(t.Context(), job); err != nil {
		t.Fatal(err)
	}
	started := make(chan string, 10)
	config := client.WorkerConfig{Queues: []string{"default"}, CaptureLogs: capture, Logger: slog.New(slog.DiscardHandler)}
	srv.Work(config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		started <- e.ID
		return handler(ctx, e)
	})
	return &carillonv1.GetExecutionLogsRequest{Id: <-started}
}

// followLogs returns the lines until the execution ends, and calls each for every one.
func followLogs(t *testing.T, srv *clienttest.Server, req *carillonv1.GetExecutionLogsRequest, each func()) (lines []string) {
	t.Helper()
	for line, err := range srv.Client().FollowExecutionLogs(t.Context(), req) {
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, fmt.Sprint(line.Attempt, " ", attemptlog.Text(line)))
		each()
	}
	return lines
}

func TestLogsArriveWhileTheHandlerRunsAndWithItsOutcome(t *testing.T) {
	t.Parallel()
	srv, seen := clienttest.Start(t, clienttest.RealClock()), make(chan bool, 10)
	own := slog.New(client.LogHandler(slog.DiscardHandler))
	req := runLogging(t, srv, client.Job{}, true, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		if e.Attempt == 2 {
			out := client.LogWriter(ctx, carillonv1.LogStream_LOG_STREAM_STDOUT)
			fmt.Fprint(out, "done")
			return nil, out.Close()
		}
		client.Logger(ctx).Info("sending", "to", "a@example.com")
		select {
		case <-seen:
		case <-ctx.Done():
		}
		own.Warn("without a context")
		own.WarnContext(ctx, "mailbox is full")
		return nil, client.RetryAfter(errors.New("full"), 0)
	})
	got := followLogs(t, srv, req, func() { seen <- true })
	if want := []string{"1 INFO sending to=a@example.com", "1 WARN mailbox is full", "2 done"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNothingIsStoredWithoutCaptureLogs(t *testing.T) {
	t.Parallel()
	srv := clienttest.Start(t, clienttest.RealClock())
	req := runLogging(t, srv, client.Job{}, false, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		client.Logger(ctx).Error("secret")
		_, err := fmt.Fprintln(client.LogWriter(ctx, carillonv1.LogStream_LOG_STREAM_STDERR), "secret")
		return nil, err
	})
	if got := followLogs(t, srv, req, func() {}); len(got) > 0 {
		t.Errorf("stored %q", got)
	}
}

func TestTheLastLinesOfAnAttemptThatHasLostItsLeaseAreStored(t *testing.T) {
	t.Parallel()
	srv, ended := clienttest.Start(t, clienttest.RealClock()), make(chan bool)
	job := client.Job{AttemptTimeout: time.Second, Retry: &client.RetryPolicy{MaxAttempts: 1}}
	req := runLogging(t, srv, job, true, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		<-ended
		<-ctx.Done()
		client.Logger(ctx).Error("giving up")
		return nil, ctx.Err()
	})
	e, err := srv.Client().WaitExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: req.Id})
	close(ended)
	if err != nil {
		t.Fatal(err)
	}
	if len(e.Attempts) != 1 || e.Attempts[0].Outcome != carillonv1.Outcome_OUTCOME_TIMED_OUT {
		t.Fatalf("the execution is %v", e)
	}
	testwait.Until(t, "the stuck handler's line is stored", func() bool {
		return slices.Contains(followLogs(t, srv, req, func() {}), "1 ERROR giving up")
	})
}

func TestLogsStopAtTheQuotaWithoutFailingTheAttempt(t *testing.T) {
	t.Parallel()
	srv, isFull := clienttest.Start(t, clienttest.RealClock()), make(chan bool)
	req := runLogging(t, srv, client.Job{}, true, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		<-isFull
		client.Logger(ctx).Info(strings.Repeat("x", 100))
		return nil, nil
	})
	c := srv.Client()
	_, err := c.CreateTenant(t.Context(), &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "default", MaxStoredBytes: 1}})
	testwait.Until(t, "the tenant's usage is measured", func() bool {
		var tenant *carillonv1.Tenant
		if err == nil {
			tenant, err = c.GetTenant(t.Context(), &carillonv1.GetTenantRequest{Name: "default"})
		}
		return err != nil || tenant.GetUsage().GetStoredBytes() > 0
	})
	if close(isFull); err != nil {
		t.Fatal(err)
	}
	e, err := c.WaitExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: req.Id})
	if err != nil || e.State != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || e.HasLogs {
		t.Errorf("the execution is %v, %v", e, err)
	}
}
