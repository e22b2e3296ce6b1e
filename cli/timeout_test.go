package cli

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

func TestCommandTimeoutOnAJobDefinitionGetsAWarning(t *testing.T) {
	s := startReal(t)
	for _, c := range []struct {
		line  string
		warns bool
	}{
		{"jobs create --id a --every 1h --timeout 30s", true},
		{"jobs put b --every 1h --timeout 30s", true},
		{"jobs update a --priority 1 --timeout 30s", true},
		{"jobs create --every 1h --timeout 30s --attempt-timeout 3s", false},
		{"jobs create --every 1h", false},
		{"jobs get a --timeout 30s", false},
	} {
		_, errs, code := s.run("", strings.Fields(c.line)...)
		if code != exit.OK || strings.Contains(errs, "use --attempt-timeout 30s") != c.warns {
			t.Errorf("%s: exit %d, %q", c.line, code, errs)
		}
	}
}

func TestVerifyRetriesForADayByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		server.Before(func(context.Context, faulty.Call) error { return faulty.Fail(connect.CodeUnavailable, "down") })
		ctx, interrupt := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, interrupt)
		if out := session(ctx, server, words("cluster verify --shard 0"), nil); !strings.Contains(out, "Retrying for up to 1d") {
			t.Error(out)
		}
	})
}

func TestHangingRunTimesOutAndUnblocksItsJob(t *testing.T) {
	testtier.Slow(t)
	s := startReal(t)
	s.must("queues", "create", "default", "--attempt-timeout", "1s")
	s.must("jobs", "create", "--id", "hourly", "--every", "1h", "--overlap", "skip", "--max-attempts", "1")
	s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		if out, _, _ := s.run("", "executions", "get", e.ID); !strings.Contains(out, "times out") {
			t.Errorf("running execution:\n%s", out)
		}
		<-ctx.Done()
		return nil, ctx.Err()
	})
	s.Advance(2*time.Hour + time.Minute)
	dead := s.must("dead-letters", "list")
	if strings.Count(dead, "attempt timed out after 1s") < 2 {
		t.Fatalf("dead letters:\n%s", dead)
	}
	if out := s.must("executions", "get", strings.Fields(strings.Split(dead, "\n")[1])[0]); !strings.Contains(out, "timed-out") {
		t.Errorf("dead letter:\n%s", out)
	}
}

func TestLongRetryDelayIsNotCappedByDefault(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "j", "--retry-delay", "6h", "--retry-jitter", "0")
	attempts := make(chan time.Time, 10)
	s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) {
		attempts <- s.Now()
		return nil, errors.New("broken")
	})
	s.Advance(7 * time.Hour)
	if len(attempts) != 2 {
		t.Fatalf("%d attempts, want 2", len(attempts))
	}
	if first, second := <-attempts, <-attempts; second.Sub(first) != 6*time.Hour {
		t.Errorf("retried after %s", second.Sub(first))
	}
}

func TestMaxDelayBelowTheFirstDelayGetsAWarningAndCanBeRemoved(t *testing.T) {
	s := startReal(t)
	for _, c := range []struct {
		line, policy string
		warns        bool
	}{
		{"put j --every 1h --retry-delay 6h --retry-max-delay 1h", "at most 1h", true},
		{"put j --every 1h --retry-delay 6h", "at most 6h", false},
		{"put j --every 1h --retry-delay 6h --retry-max-delay 6h", "at most 6h", false},
		{"put j --every 1h", "at most 10m", false},
		{"update j --retry-delay 7h", "at most 7h", false},
		{"update j --retry-max-delay 2h", "at most 2h", true},
	} {
		_, errs, code := s.run("", strings.Fields("jobs "+c.line)...)
		if code != exit.OK || strings.Contains(errs, "limits every delay") != c.warns {
			t.Errorf("%s: exit %d, %q", c.line, code, errs)
		}
		if out := s.must("jobs", "get", "j"); !strings.Contains(out, c.policy) {
			t.Errorf("%s: want %q in\n%s", c.line, c.policy, out)
		}
	}
}
