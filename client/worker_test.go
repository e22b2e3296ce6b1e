package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	leased    = carillonv1.ExecutionState_EXECUTION_STATE_LEASED
	ready     = carillonv1.ExecutionState_EXECUTION_STATE_READY
	retrying  = carillonv1.ExecutionState_EXECUTION_STATE_RETRYING
	succeeded = carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	dead      = carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	cancelled = carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED
)

func TestWorkerGetsWhatTheProducerGaveAndReturnsItsResult(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		payload := []byte("a\x00b\xff")
		at := time.Now().Add(time.Minute)
		id := create(t, c, client.Job{
			ID: "a", Tenant: "acme", Queue: "mail", Schedule: client.At(at), Payload: payload,
			Headers: map[string]string{"traceparent": "00-1"}, ContentType: "x/y", Priority: new(uint32(9)),
		})
		stop := work(t, c, client.WorkerConfig{Queues: []string{"mail"}},
			func(_ context.Context, e *client.Execution) ([]byte, error) {
				if e.ID != id || e.JobID != "a" || e.Tenant != "acme" || e.Queue != "mail" || e.Attempt != 1 ||
					e.FencingNumber != 1 || e.ContentType != "x/y" || e.Headers["traceparent"] != "00-1" ||
					e.Priority != 9 || !e.NominalTime.Equal(at) || e.ReceivedTime.Before(at) {
					t.Errorf("received %+v", e)
				}
				return append(e.Payload, 0), nil
			})
		e := until(t, s, id, succeeded)
		stop()
		if want := append(payload, 0); !bytes.Equal(e.GetResult(), want) || e.GetAttempts()[0].GetWorker() != "w1" {
			t.Errorf("result %q by %s", e.GetResult(), e.GetAttempts()[0].GetWorker())
		}
	})
}

func TestConcurrencyIsABoundAndIsUsed(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var ids []string
		for i := range 50 {
			ids = append(ids, create(t, c, client.Job{ID: fmt.Sprint(i)}))
		}
		var running, most atomic.Int32
		began := time.Now()
		stop := work(t, c, client.WorkerConfig{Concurrency: 10},
			func(context.Context, *client.Execution) ([]byte, error) {
				most.Store(max(most.Load(), running.Add(1)))
				time.Sleep(time.Second)
				running.Add(-1)
				return nil, nil
			})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
		if took := time.Since(began); most.Load() != 10 || took > 6*time.Second {
			t.Errorf("at most %d ran at once, all took %s", most.Load(), took)
		}
		if calls := s.Calls("Complete"); calls > 20 {
			t.Errorf("50 completions took %d calls", calls)
		}
	})
}

func TestClaimWhoseAnswerIsLostIsRepeatedUnderItsId_W11(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var ids []string
		for i := range 5 {
			ids = append(ids, create(t, c, client.Job{ID: fmt.Sprint(i), Retry: &client.RetryPolicy{MaxAttempts: 1}}))
		}
		s.After(func(_ context.Context, call faulty.Call) error {
			if req, ok := call.Request.(*carillonv1.ClaimRequest); ok && call.N <= 5 && req.GetFirstTry() != (call.N == 1 || call.N == 5) {
				t.Errorf("claim %d says first try: %t", call.N, req.GetFirstTry())
			}
			if call.Method == "Claim" && call.N <= 3 {
				return faulty.Fail(connect.CodeUnavailable, "the answer is lost")
			}
			return nil
		})
		var runs atomic.Int32
		stop := work(t, c, client.WorkerConfig{}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			runs.Add(1)
			return nil, nil
		})
		for _, id := range ids {
			if e := until(t, s, id, succeeded); e.GetAttemptsTotal() != 1 {
				t.Errorf("%s had %d attempts", id, e.GetAttemptsTotal())
			}
		}
		stop()
		if runs.Load() != 5 {
			t.Errorf("5 executions ran %d times", runs.Load())
		}
	})
}

func TestLostLeaseEndsTheHandlersContext_W2(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		causes := make(chan error, 2)
		stop := work(t, c, client.WorkerConfig{}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			if e.Attempt == 2 {
				return []byte("second"), nil
			}
			loseLease(s, id)
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil, ctx.Err()
		})
		e := until(t, s, id, succeeded)
		if cause := <-causes; !errors.Is(cause, client.ErrLeaseLost) {
			t.Errorf("cause is %v", cause)
		}
		stop()
		if string(e.GetResult()) != "second" || e.GetAttempts()[0].GetOutcome() != carillonv1.Outcome_OUTCOME_LOST {
			t.Errorf("execution %v", e)
		}
	})
}

func TestCancelEndsTheHandlersContext_W4(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		causes := make(chan error, 1)
		stop := work(t, c, client.WorkerConfig{}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil, ctx.Err()
		})
		until(t, s, id, leased)
		began := time.Now()
		if _, err := c.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id}); err != nil {
			t.Fatal(err)
		}
		if cause := <-causes; !errors.Is(cause, client.ErrCancelled) || time.Since(began) > 10*time.Second {
			t.Errorf("cause is %v after %s", cause, time.Since(began))
		}
		until(t, s, id, cancelled)
		stop()
	})
}

// The long poll of a worker with free places brings the cancel at once, however long the lease; without one a heartbeat does.
func TestCancelArrivesAtOnceOnAnOpenLongPoll_W4(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Lease: time.Hour})
		kept := create(t, c, client.Job{ID: "b", Lease: time.Hour})
		ended := make(chan error, 1)
		stop := work(t, c, client.WorkerConfig{Grace: -1}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			<-ctx.Done()
			if e.ID == id {
				ended <- context.Cause(ctx)
			}
			return []byte("late"), nil
		})
		time.Sleep(45 * time.Second) // the second long poll is open
		began := time.Now()
		if _, err := c.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id}); err != nil {
			t.Fatal(err)
		}
		if cause := <-ended; !errors.Is(cause, client.ErrCancelled) || time.Since(began) > 0 {
			t.Errorf("cause is %v after %s", cause, time.Since(began))
		}
		e := until(t, s, id, cancelled)
		if len(e.GetResult()) > 0 || e.GetAttempts()[0].GetOutcome() != carillonv1.Outcome_OUTCOME_LATE {
			t.Errorf("the late success is recorded as %v", e)
		}
		if s.Execution(kept).GetState() != leased {
			t.Error("the other one does not run any more")
		}
		stop()
	})
}

func explode() { panic("boom") }

func TestPanicIsAFailureThatTellsWhere(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Retry: &client.RetryPolicy{MaxAttempts: 1}})
		stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
			explode()
			return nil, nil
		})
		e := until(t, s, id, dead)
		stop()
		lines := strings.Split(e.GetError(), "\n")
		if lines[0] != "panic: boom" || !strings.Contains(lines[1], "explode") || len(lines) > 21 {
			t.Errorf("error is %s", e.GetError())
		}
	})
}

// unread is an error whose methods panic where it is a nil pointer, as most do.
type unread struct{ why string }

func (e *unread) Error() string { return e.why }

// unwrapped is one that says something as a nil pointer, and has no cause to give.
type unwrapped struct{ cause error }

func (e *unwrapped) Error() string { return "unwrapped" }
func (e *unwrapped) Unwrap() error { return e.cause }

// What a handler returns is its own mistake at worst: the attempt fails, and the worker goes on.
func TestErrorThatCannotBeReadFailsTheAttemptAlone(t *testing.T) {
	pass := func(next client.Handler) client.Handler { return next }
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		for name, err := range map[string]error{
			"unread": (*unread)(nil), "unwrapped": (*unwrapped)(nil), "final": client.NonRetryable((*unread)(nil)),
		} {
			for _, middleware := range [][]client.Middleware{nil, {pass}} {
				id := create(t, c, client.Job{ID: fmt.Sprint(name, len(middleware)), Retry: &client.RetryPolicy{MaxAttempts: 1}})
				stop := work(t, c, client.WorkerConfig{Concurrency: 1, Middleware: middleware},
					func(_ context.Context, e *client.Execution) ([]byte, error) {
						if e.ID == id {
							return nil, err
						}
						return nil, nil
					})
				e := until(t, s, id, dead)
				if !strings.HasPrefix(e.GetError(), "panic: runtime error: invalid memory address") || !strings.Contains(e.GetError(), "client_test.(*un") {
					t.Errorf("%s: error is %q", name, e.GetError())
				}
				until(t, s, create(t, c, client.Job{ID: fmt.Sprint("next", name, len(middleware))}), succeeded) // its place is free
				stop()
			}
		}
	})
}

func TestHandlerThatEndsItsGoroutineFailsTheAttempt(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Retry: &client.RetryPolicy{MaxAttempts: 1}})
		stop := work(t, c, client.WorkerConfig{Concurrency: 1}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			if e.ID == id {
				runtime.Goexit()
			}
			return nil, nil
		})
		if e := until(t, s, id, dead); e.GetError() != "the handler ended its goroutine instead of returning" {
			t.Errorf("error is %s", e.GetError())
		}
		until(t, s, create(t, c, client.Job{ID: "b"}), succeeded) // its place is free
		stop()
	})
}

func TestHandlersErrorDecidesWhatComesNext(t *testing.T) {
	no, start := errors.New("no"), time.Date(2000, 1, 1, 0, 0, 1, 0, time.UTC)
	tests := []struct {
		name  string
		err   error
		state carillonv1.ExecutionState
		// next is the delay until the next attempt, 0: none.
		next time.Duration
		text string
	}{
		{"plain: by the retry policy", no, retrying, time.Second, "no"},
		{"retry after", fmt.Errorf("busy: %w", client.RetryAfter(no, time.Hour)), retrying, time.Hour, "busy: no"},
		{"not retryable", client.NonRetryable(no), dead, 0, "no"},
		{"not retryable, and no error", client.NonRetryable(nil), dead, 0, "the handler gave no reason"},
		{"retry after, and no error", client.RetryAfter(nil, time.Hour), retrying, time.Hour, "the handler gave no reason"},
		{"snooze", client.SnoozeUntil(start.Add(24 * time.Hour)), retrying, 24 * time.Hour, ""},
		{"snooze for a while", fmt.Errorf("busy: %w", client.SnoozeFor(time.Hour)), retrying, time.Hour, ""},
		{"text that is none, and long", errors.New("\xff\x00" + strings.Repeat("ä", 4000)), retrying, time.Second,
			"\uFFFD\uFFFD" + strings.Repeat("ä", 2045)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
				time.Sleep(time.Until(start))
				id := create(t, c, client.Job{ID: "a", Retry: &client.RetryPolicy{JitterThousandths: new(uint32(0))}})
				stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
					return nil, test.err
				})
				e := until(t, s, id, test.state)
				stop()
				if test.next > 0 && !e.GetNextTime().AsTime().Equal(start.Add(test.next)) {
					t.Errorf("next attempt at %s, want in %s", e.GetNextTime().AsTime(), test.next)
				}
				if e.GetError() != test.text {
					t.Errorf("error is %q, want %q", e.GetError(), test.text)
				}
			})
		})
	}
}

func TestStoppingWorkerGivesBackUncounted_W3(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		stop := work(t, c, client.WorkerConfig{Grace: -1}, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), client.ErrShutdown) {
				t.Errorf("cause is %v", context.Cause(ctx))
			}
			// The lease is kept until the handler ends, however long that takes.
			time.Sleep(2 * time.Minute)
			if s.Execution(id).GetState() != leased {
				t.Error("the lease was given up while the handler ran")
			}
			return nil, ctx.Err()
		})
		until(t, s, id, leased)
		stop()
		e := s.Execution(id)
		if e.GetState() != ready || e.GetAttempt() != 0 ||
			e.GetAttempts()[0].GetOutcome() != carillonv1.Outcome_OUTCOME_RELEASED {
			t.Errorf("execution %v", e)
		}
		if beats := s.Calls("Heartbeat"); beats < 11 {
			t.Errorf("%d heartbeats in two minutes", beats)
		}
		stop = work(t, c, client.WorkerConfig{}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			return fmt.Append(nil, e.Attempt), nil
		})
		if e := until(t, s, id, succeeded); string(e.GetResult()) != "1" {
			t.Errorf("ran as attempt %s", e.GetResult())
		}
		stop()
	})
}

func TestStoppingWorkerLetsHandlersFinishWithinTheGrace(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		stop := work(t, c, client.WorkerConfig{Grace: 10 * time.Second},
			func(ctx context.Context, _ *client.Execution) ([]byte, error) {
				time.Sleep(9 * time.Second)
				return []byte("done"), ctx.Err()
			})
		until(t, s, id, leased)
		create(t, c, client.Job{ID: "later", Schedule: client.After(time.Second)})
		stop()
		if e := s.Execution(id); e.GetState() != succeeded {
			t.Errorf("execution %v", e)
		}
		if claims := s.Calls("Claim"); claims > 3 {
			t.Errorf("%d claims", claims)
		}
	})
}

func TestClaimThatTheEndInterruptsIsSettled_W3(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var stop func()
		stopping := make(chan struct{})
		s.After(func(ctx context.Context, call faulty.Call) error {
			// The worker is stopped when the leases are granted but have not arrived.
			if call.Method == "Claim" && call.N == 2 {
				close(stopping)
				<-ctx.Done()
			}
			return nil
		})
		stop = work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
			t.Error("the handler was called")
			return nil, nil
		})
		time.Sleep(31 * time.Second) // The second long poll has begun.
		together := client.At(time.Now().Add(time.Second))
		ids := []string{create(t, c, client.Job{ID: "a", Schedule: together}), create(t, c, client.Job{ID: "b", Schedule: together})}
		<-stopping
		stop()
		for _, id := range ids {
			if e := s.Execution(id); e.GetState() != ready || e.GetAttempt() != 0 {
				t.Errorf("execution %v", e)
			}
		}
	})
}

func TestClaimThatFailedIsSettledWhenTheEndComesBeforeItsNextTry_W3(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Lease: time.Hour})
		var lossless atomic.Bool
		s.After(func(_ context.Context, call faulty.Call) error {
			if call.Method == "Claim" && !lossless.Load() {
				return faulty.Fail(connect.CodeUnavailable, "lost")
			}
			return nil
		})
		var log bytes.Buffer
		var mu sync.Mutex
		failed := func() bool {
			mu.Lock()
			defer mu.Unlock()
			return strings.Contains(log.String(), `msg="claim failed"`)
		}
		config := client.WorkerConfig{Logger: slog.New(slog.NewTextHandler(locked{&mu, &log}, nil))}
		stop := work(t, c, config, func(context.Context, *client.Execution) ([]byte, error) {
			t.Error("the handler was called")
			return nil, nil
		})
		for !failed() {
			time.Sleep(time.Millisecond)
		}
		lossless.Store(true) // Only the worker's last word gets an answer.
		stop()
		if e := s.Execution(id); e.GetState() != ready || e.GetAttempt() != 0 {
			t.Errorf("execution %v", e)
		}
	})
}

// locked is a writer that its reader can lock.
type locked struct {
	mu *sync.Mutex
	w  io.Writer
}

func (l locked) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(b)
}

func TestWorkGoesOnWhileTheServersAreAway_W13(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Lease: time.Hour})
		reportLeases(s, 30*time.Second)
		var down, up time.Time
		var mu sync.Mutex
		s.Before(func(context.Context, faulty.Call) error {
			mu.Lock()
			defer mu.Unlock()
			if time.Now().After(down) && time.Now().Before(up) {
				return faulty.Fail(connect.CodeUnavailable, "down")
			}
			return nil
		})
		stop := work(t, c, client.WorkerConfig{}, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			mu.Lock()
			down, up = time.Now(), time.Now().Add(10*time.Minute)
			mu.Unlock()
			select {
			case <-time.After(5 * time.Minute):
			case <-ctx.Done():
				t.Errorf("interrupted: %v", context.Cause(ctx))
			}
			return []byte("done"), nil
		})
		e := until(t, s, id, succeeded)
		stop()
		if late := e.GetFinishTime().AsTime().Sub(up); e.GetAttemptsTotal() != 1 || late > 10*time.Second {
			t.Errorf("completed %s after the servers were back, %d attempts", late, e.GetAttemptsTotal())
		}
	})
}

func TestAnOversizedResultSucceedsOnceAndCannotBeMisread(t *testing.T) {
	quoted := func(size int) []byte { return []byte(`"` + strings.Repeat("x", size-2) + `"`) }
	const onlyMark = "\n[carillon: output truncated, 262145 of 262145 bytes omitted]\n"
	for name, tc := range map[string]struct {
		result            []byte
		contentType, want string
	}{
		"at the limit": {result: quoted(client.MaxResult)},
		"JSON":         {result: quoted(client.MaxResult + 1), want: `"` + "\n[carillon: output truncated, 129 of 262145 bytes omitted]\n" + `"`},
		"binary":       {result: append(quoted(client.MaxResult), 0xff), want: onlyMark},
		"protobuf":     {result: quoted(client.MaxResult + 1), contentType: "application/protobuf", want: onlyMark},
	} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			id := create(t, c, client.Job{ID: "a", ContentType: tc.contentType})
			stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) { return tc.result, nil })
			e := until(t, s, id, succeeded)
			stop()
			result, err := client.ResultOf(e)
			switch stored := strings.ReplaceAll(string(e.GetResult()), "x", ""); {
			case e.GetAttempt() != 1:
				t.Errorf("%s: it ran %d times", name, e.GetAttempt())
			case tc.want == "":
				if err != nil || string(result) != string(tc.result) {
					t.Errorf("%s: got %d bytes, %v", name, len(result), err)
				}
			case stored != tc.want || !errors.Is(err, client.ErrResultTruncated):
				t.Errorf("%s: stored %q, and reading it gives %v", name, stored, err)
			case json.Valid(e.GetResult()), tc.want == onlyMark && proto.Unmarshal(e.GetResult(), &carillonv1.Succeeded{}) == nil:
				t.Errorf("%s: the truncated result can be decoded", name)
			}
		})
	}
}

// The server takes no instant before 1970, and none needs it.
func TestSnoozeUntilLongAgoIsAtOnce(t *testing.T) {
	for _, year := range []int{1970, 1960, -1} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			id := create(t, c, client.Job{ID: "a"})
			stop := work(t, c, client.WorkerConfig{}, func(_ context.Context, e *client.Execution) ([]byte, error) {
				if e.Attempt == 2 {
					return nil, nil
				}
				return nil, client.SnoozeUntil(time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC))
			})
			if first := until(t, s, id, succeeded).GetAttempts()[0]; first.GetOutcome() != carillonv1.Outcome_OUTCOME_SNOOZED {
				t.Errorf("until %d: %v", year, first)
			}
			stop()
		})
	}
}

func TestHandlerMayChangeItsExecution(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		stop := work(t, c, client.WorkerConfig{}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			e.ID, e.Queue, e.Attempt = "mine", "mine", 7
			time.Sleep(time.Minute)
			return nil, ctx.Err()
		})
		until(t, s, id, succeeded)
		stop()
	})
}

func TestSnoozeThatIsRefusedFailsTheAttempt(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Retry: &client.RetryPolicy{MaxAttempts: 1}})
		stop := work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
			return nil, client.SnoozeUntil(time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC))
		})
		e := until(t, s, id, dead)
		stop()
		if !strings.HasPrefix(e.GetError(), "outcome refused: invalid_argument: snoozed.until") {
			t.Errorf("error is %q", e.GetError())
		}
	})
}

func TestClaimThatIsRefusedForGoodEndsTheWorker(t *testing.T) {
	in(t, func(t *testing.T, _ *faulty.Server, c *client.Client) {
		w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"bad queue"}}, idle)
		if err := w.Run(t.Context()); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("ended with %v", err)
		}
	})
}

func TestWeightsAreOfTheWorkersQueues(t *testing.T) {
	c := dial(t, "", client.WithTransport(doer(silentNode)))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	nothing := func(context.Context, *client.Execution) ([]byte, error) { return nil, nil }
	for _, tc := range []struct {
		weights map[string]int
		says    string
	}{
		{map[string]int{"q": 1000, "r": 1}, ""},
		{map[string]int{"q": 0}, "want 1 to 1,000 for queue q, is 0"},
		{map[string]int{"q": -1}, "want 1 to 1,000 for queue q, is -1"},
		{map[string]int{"s": 1}, `"s" is not among the queues`},
	} {
		err := client.NewWorker(c, client.WorkerConfig{Queues: []string{"q", "r"}, Weights: tc.weights}, nothing).Run(ctx)
		if tc.says == "" && err != nil || tc.says != "" && (!errors.Is(err, client.ErrInvalid) || !strings.HasSuffix(err.Error(), "weights: "+tc.says)) {
			t.Errorf("%v: %v", tc.weights, err)
		}
	}
}

func TestWorkerConfigNamesTheFieldAtFault(t *testing.T) {
	tests := map[string]client.WorkerConfig{
		"queues":      {},
		"concurrency": {Queues: []string{"q"}, Concurrency: -1},
		"claim bytes": {Queues: []string{"q"}, ClaimBytes: 32<<20 + 1},
		"claim batch": {Queues: []string{"q"}, ClaimBatch: 1001},
		"lease":       {Queues: []string{"q"}, Lease: time.Millisecond},
		"wait":        {Queues: []string{"q"}, Wait: 61 * time.Second},
		"weights":     {Queues: []string{"q"}, Weights: map[string]int{"q": 1001}},
		"middleware":  {Queues: []string{"q"}, Middleware: []client.Middleware{nil}},
	}
	c := dial(t, "", client.WithTransport(doer(silentNode)))
	for field, config := range tests {
		err := client.NewWorker(c, config, idle).Run(t.Context())
		if !errors.Is(err, client.ErrInvalid) || !strings.HasPrefix(err.Error(), "run worker: invalid_argument: "+field+": ") {
			t.Errorf("%s: %v", field, err)
		}
	}
	typed := client.Handle[mail, receipt](nil)
	for _, none := range []client.Handler{nil, typed} {
		err := client.NewWorker(c, client.WorkerConfig{Queues: []string{"q"}}, none).Validate()
		if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), "handler: is nil") {
			t.Errorf("without a handler: %v", err)
		}
	}
}

// idle is a handler with nothing to do.
func idle(context.Context, *client.Execution) ([]byte, error) { return nil, nil }
