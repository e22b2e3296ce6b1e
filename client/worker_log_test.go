package client_test

import (
	"bytes"
	"context"
	"errors"
	stdlog "log"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A worker that finds no server at any address says so at once and where it tries next, then keeps quiet until one answers.
func TestWorkerSaysThatNoServerAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := faulty.Start(t)
		var log bytes.Buffer
		var mu sync.Mutex
		logger := slog.New(slog.NewTextHandler(locked{&mu, &log}, nil))
		c, err := client.New("10.0.0.1:1,10.0.0.2:2", client.WithTransport(s), client.WithLogger(logger))
		if err != nil {
			t.Fatal(err)
		}
		s.Before(func(context.Context, faulty.Call) error { return faulty.Fail(connect.CodeUnavailable, "away") })
		stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })
		time.Sleep(time.Millisecond)
		said := func() string {
			mu.Lock()
			defer mu.Unlock()
			return log.String()
		}
		first := said()
		for _, part := range []string{"level=WARN", "claim failed, retrying until the server responds", "away", "next=http://10.0.0.1:1"} {
			if !strings.Contains(first, part) {
				t.Errorf("after a millisecond the log has no %q: %s", part, first)
			}
		}
		time.Sleep(30 * time.Second)
		if now := said(); now != first || s.Calls("GetClock") < 5 { // each try begins with the version check
			t.Errorf("after %d tries the log has more: %s", s.Calls("GetClock"), now)
		}
		s.Before(nil)
		id := create(t, c, client.Job{ID: "a"})
		until(t, s, id, succeeded)
		stop()
		if now := said(); strings.Count(now, "\n") != 2 || !strings.Contains(now, "level=INFO msg=\"claims are succeeding again\"") {
			t.Errorf("when it was over the log had: %s", now)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
}

// An outage is told once, and its end, however many heartbeats fail in between.
func TestWorkerSaysOnceThatHeartbeatsFail(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Lease: time.Hour})
		reportLeases(s, 30*time.Second)
		var log bytes.Buffer
		var mu sync.Mutex
		stop := work(t, c, client.WorkerConfig{Concurrency: 1, Logger: slog.New(slog.NewTextHandler(locked{&mu, &log}, nil))},
			func(context.Context, *client.Execution) ([]byte, error) {
				s.Before(func(context.Context, faulty.Call) error { return faulty.Fail(connect.CodeUnavailable, "away") })
				time.Sleep(10 * time.Minute)
				s.Before(nil)
				time.Sleep(time.Minute)
				return nil, nil
			})
		until(t, s, id, succeeded)
		stop()
		if s.Calls("Heartbeat") < 60 || strings.Count(log.String(), "\n") != 2 ||
			!strings.Contains(log.String(), `level=WARN msg="heartbeat failed, retrying until the server responds"`) ||
			!strings.Contains(log.String(), `level=INFO msg="heartbeats are succeeding again"`) {
			t.Errorf("after %d heartbeats the log has:\n%s", s.Calls("Heartbeat"), &log)
		}
	})
}

func TestAFailedAttemptIsAWarningUnlessItIsToBeQuiet(t *testing.T) {
	for quiet, want := range map[bool]int{false: 1, true: 0} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			id := create(t, c, client.Job{ID: "a"})
			var log bytes.Buffer
			config := client.WorkerConfig{QuietFailures: quiet, Logger: slog.New(slog.NewTextHandler(locked{new(sync.Mutex), &log}, nil))}
			stop := work(t, c, config, func(_ context.Context, e *client.Execution) ([]byte, error) {
				outcomes := []error{client.SnoozeFor(time.Second), errors.New("smtp down\nat length"), nil}
				return nil, outcomes[e.Attempt-1]
			})
			until(t, s, id, succeeded)
			stop()
			if said := log.String(); strings.Count(said, "\n") != want || strings.Count(said, `error="smtp down" non_retryable=false`) != want {
				t.Errorf("quiet %v: the log has:\n%s", quiet, said)
			}
		})
	}
}

// Whoever gives no logger hears of it by the program's own.
func TestWorkersLogByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		var mu sync.Mutex
		before, flags := slog.Default(), stdlog.Flags()
		slog.SetDefault(slog.New(slog.NewTextHandler(locked{&mu, &log}, nil)))
		defer func() {
			slog.SetDefault(before)
			stdlog.SetOutput(os.Stderr) // the other default had it redirected
			stdlog.SetFlags(flags)
		}()
		s := faulty.Start(t)
		s.Before(func(context.Context, faulty.Call) error { return faulty.Fail(connect.CodeUnavailable, "away") })
		c := newClient(t, s)
		stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })
		time.Sleep(time.Millisecond)
		stop()
		mu.Lock()
		defer mu.Unlock()
		if !strings.Contains(log.String(), "claim failed") {
			t.Errorf("the program's log has: %s", &log)
		}
	})
}

// shardAway responds to heartbeats item by item, as a node does whose shard has no leader.
func shardAway(_ context.Context, call faulty.Call) error {
	req, ok := call.Request.(*carillonv1.HeartbeatRequest)
	if !ok {
		return nil
	}
	away := &carillonv1.ItemError{Code: "unavailable", Message: "no leader", RetryAfter: durationpb.New(time.Second)}
	return faulty.Reply(&carillonv1.HeartbeatResponse{Results: slices.Repeat([]*carillonv1.HeartbeatResult{{Error: away}}, len(req.Items))})
}

// A shard without a leader is an outage, too, however many executions have progress to tell it.
func TestWorkerSaysOnceThatAShardIsAway(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var log bytes.Buffer
		var mu sync.Mutex
		var failed atomic.Int64
		ids := []string{create(t, c, client.Job{ID: "a"}), create(t, c, client.Job{ID: "b"})}
		config := client.WorkerConfig{Concurrency: 2, Logger: slog.New(slog.NewTextHandler(locked{&mu, &log}, nil))}
		stop := work(t, c, config, func(_ context.Context, e *client.Execution) ([]byte, error) {
			s.Before(shardAway)
			for range 20 {
				if err := e.SetProgress([]byte("some")); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second)
			}
			failed.Store(int64(s.Calls("Heartbeat")))
			s.Before(nil)
			time.Sleep(time.Minute)
			return nil, nil
		})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
		if failed.Load() < 10 || strings.Count(log.String(), "\n") != 2 ||
			!strings.Contains(log.String(), `level=WARN msg="heartbeat failed, retrying until the server responds"`) ||
			!strings.Contains(log.String(), `level=INFO msg="heartbeats are succeeding again"`) {
			t.Errorf("after %d heartbeats the log has: %s", failed.Load(), log.String())
		}
	})
}
