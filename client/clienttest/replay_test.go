package clienttest_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// errorList keeps the errors of a test instead of failing it.
type errorList struct {
	testing.TB
	errors []string
}

func (l *errorList) Errorf(format string, args ...any) {
	l.errors = append(l.errors, fmt.Sprintf(format, args...))
}

func TestForcedReplaysFindAHandlerThatIsNotDeterministic(t *testing.T) {
	t.Parallel()
	srv, reported := clienttest.Start(t), &errorList{TB: t}
	config := client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1, Logger: slog.New(slog.DiscardHandler)}
	config.Middleware = append(config.Middleware, clienttest.ForceReplays(reported))
	runs, calls := map[string]int{}, map[string]int{}
	srv.Work(config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		runs[e.JobID]++
		names := []string{"charge", "ship"}
		if e.JobID == "random" {
			names[1] = fmt.Sprint("ship ", runs[e.JobID])
		}
		for _, name := range names {
			if _, err := durable.Run(ctx, name, func(context.Context) (int, error) { calls[e.JobID]++; return 0, nil }); err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	states := map[string]carillonv1.ExecutionState{
		"steady": carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED, "random": carillonv1.ExecutionState_EXECUTION_STATE_DEAD,
	}
	for id, want := range states {
		if _, err := srv.Client().Create(t.Context(), client.Job{ID: id}); err != nil {
			t.Fatal(err)
		}
		srv.Advance(time.Second)
		if e, err := srv.Client().WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: id}); e.GetState() != want || e.GetAttempt() != 1 {
			t.Errorf("%s ended as %v, %v", id, e, err)
		}
	}
	if runs["steady"] != 3 || calls["steady"] != 2 {
		t.Errorf("two steps took %d runs and %d calls", runs["steady"], calls["steady"])
	}
	if len(reported.errors) != 1 || !strings.Contains(reported.errors[0], `left out the durable calls ["ship 2"], and added ["ship 3"]`) {
		t.Errorf("the reports are %q", reported.errors)
	}
}
