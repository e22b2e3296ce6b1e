package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestHeartbeatsKeepLeasesAndCarryProgressToTheNextAttempt(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := []string{create(t, c, client.Job{ID: "a"}), create(t, c, client.Job{ID: "b"})}
		stop := work(t, c, client.WorkerConfig{Lease: 30 * time.Second},
			func(_ context.Context, e *client.Execution) ([]byte, error) {
				if e.Attempt == 2 {
					return e.Progress, nil
				}
				time.Sleep(50 * time.Second)
				if !e.Deadline().After(time.Now().Add(19 * time.Second)) {
					t.Errorf("lease ends in %s", time.Until(e.Deadline()))
				}
				// After the last heartbeat, and before the failure.
				if err := e.SetProgress([]byte("half of " + e.JobID)); err != nil {
					t.Error(err)
				}
				return nil, errors.New("no")
			})
		for _, id := range ids {
			e := until(t, s, id, succeeded)
			if string(e.GetResult()) != "half of "+e.GetJobId() {
				t.Errorf("progress %q", e.GetResult())
			}
		}
		stop()
		// One every ten seconds for both together, and at most one each with the progress.
		if calls := s.Calls("Heartbeat"); calls < 5 || calls > 7 {
			t.Errorf("%d heartbeat calls", calls)
		}
	})
}

// A short lease has its heartbeats though a longer one was there first, whose next one is far away.
func TestAShortLeaseBesideALongOneIsKept(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		stop := work(t, c, client.WorkerConfig{Concurrency: 2}, func(context.Context, *client.Execution) ([]byte, error) {
			time.Sleep(time.Minute)
			return nil, nil
		})
		until(t, s, create(t, c, client.Job{ID: "long", Lease: time.Hour}), leased)
		until(t, s, create(t, c, client.Job{ID: "short", Lease: 3 * time.Second}), succeeded)
		stop()
		if calls := s.Calls("Heartbeat"); calls < 55 || calls > 65 {
			t.Errorf("%d heartbeat calls in a minute, want one a second", calls)
		}
	})
}

// The answer to a repeated claim has leases that began with its first try: they may have less than a third left.
func TestLeasesOfARepeatedClaimAreExtendedAtOnce(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		ids := []string{create(t, c, client.Job{ID: "a"}), create(t, c, client.Job{ID: "b"})}
		s.After(func(_ context.Context, call faulty.Call) error {
			if call.Method == "Claim" && call.N == 1 {
				time.Sleep(5 * time.Second)
				return faulty.Fail(connect.CodeUnavailable, "the answer is lost")
			}
			return nil
		})
		stop := work(t, c, client.WorkerConfig{Lease: 6 * time.Second}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			time.Sleep(time.Second)
			if left := time.Until(s.Execution(e.ID).GetDeadline().AsTime()); left < 4900*time.Millisecond {
				t.Errorf("a second after its begin the lease has %s left", left)
			}
			return nil, nil
		})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
		if calls := s.Calls("Heartbeat"); calls != 1 {
			t.Errorf("%d heartbeat calls", calls)
		}
	})
}

// What a handler saves is at the server a second later, however long the lease, and however many save how often: they share
// their calls.
func TestProgressReachesTheServerWhileTheHandlerRuns(t *testing.T) {
	const executions, seconds = 20, 30
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var ids []string
		for i := range executions {
			ids = append(ids, create(t, c, client.Job{ID: fmt.Sprint(i), Lease: time.Hour}))
		}
		stop := work(t, c, client.WorkerConfig{Concurrency: executions}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			for i := range seconds * 100 {
				if err := e.SetProgress(fmt.Append(nil, i)); err != nil {
					t.Error(err)
				}
				time.Sleep(10 * time.Millisecond)
			}
			time.Sleep(time.Second)
			if got := s.Execution(e.ID).GetProgress(); string(got) != fmt.Sprint(seconds*100-1) {
				t.Errorf("a second later the server has %q", got)
			}
			return nil, nil
		})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
		if calls := s.Calls("Heartbeat"); calls > seconds+1 {
			t.Errorf("%d heartbeat calls in %d seconds", calls, seconds)
		}
	})
}

// More progress than a call takes goes in turns, though all have more to tell all the time, and no lease waits for its turn.
func TestMuchProgressGoesInTurns(t *testing.T) {
	const executions = 200 // 64 to a call
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var ids []string
		for i := range executions {
			ids = append(ids, create(t, c, client.Job{ID: fmt.Sprint(i)}))
		}
		s.Before(func(_ context.Context, call faulty.Call) error {
			// Calls after the fourth carry the last checkpoints of handlers that have returned.
			if req, ok := call.Request.(*carillonv1.HeartbeatRequest); ok && (req.SizeVT() > 1<<20+64<<10 || call.N <= 4 && len(req.GetItems()) != executions) {
				t.Errorf("heartbeat %d has %d items and %d bytes", call.N, len(req.GetItems()), req.SizeVT())
			}
			return nil
		})
		stop := work(t, c, client.WorkerConfig{Concurrency: executions}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			for range 14 {
				if err := e.SetProgress(make([]byte, client.MaxProgress)); err != nil {
					t.Error(err)
				}
				time.Sleep(300 * time.Millisecond)
			}
			if len(s.Execution(e.ID).GetProgress()) == 0 {
				t.Errorf("%s had no turn in four calls", e.ID)
			}
			return nil, nil
		})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
	})
}

// What a call has left out follows by itself, however far away the next beat is.
func TestProgressThatWasLeftOutFollows(t *testing.T) {
	const executions = 200
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var ids []string
		for i := range executions {
			ids = append(ids, create(t, c, client.Job{ID: fmt.Sprint(i), Lease: time.Hour}))
		}
		stop := work(t, c, client.WorkerConfig{Concurrency: executions}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			err := e.SetProgress(make([]byte, client.MaxProgress))
			time.Sleep(5 * time.Second)
			if len(s.Execution(e.ID).GetProgress()) == 0 {
				t.Errorf("the server has no progress of %s", e.ID)
			}
			return nil, err
		})
		for _, id := range ids {
			until(t, s, id, succeeded)
		}
		stop()
	})
}

// An older checkpoint does not take the place of a newer one, though its heartbeat takes long.
func TestProgressIsNotOvertaken(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Lease: time.Minute})
		s.Before(func(_ context.Context, call faulty.Call) error {
			if call.Method == "Heartbeat" && call.N == 1 {
				time.Sleep(5 * time.Second)
			}
			return nil
		})
		stop := work(t, c, client.WorkerConfig{}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			if e.Attempt == 2 {
				return e.Progress, nil
			}
			for _, step := range []string{"old", "new"} {
				if err := e.SetProgress([]byte(step)); err != nil {
					t.Error(err)
				}
				time.Sleep(2 * time.Second)
			}
			return nil, errors.New("no")
		})
		if e := until(t, s, id, succeeded); string(e.GetResult()) != "new" {
			t.Errorf("the second attempt found %q", e.GetResult())
		}
		stop()
	})
}

// Completions may get through sooner than heartbeats do: the attempt's end waits for its last progress.
func TestLastProgressOutlastsAnOutage(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Lease: time.Hour})
		reportLeases(s, 3*time.Second)
		back := time.Now().Add(10 * time.Second)
		s.Before(func(_ context.Context, call faulty.Call) error {
			if call.Method == "Heartbeat" && time.Now().Before(back) {
				return faulty.Fail(connect.CodeUnavailable, "away")
			}
			return nil
		})
		stop := work(t, c, client.WorkerConfig{}, savesAndFails)
		if e := until(t, s, id, succeeded); string(e.GetResult()) != "last" {
			t.Errorf("the second attempt found %q", e.GetResult())
		}
		stop()
	})
}

// The beats at 10 s and 20 s of a lease of 30 s fall into an outage, in which claims use up the retries that the client allows itself.
func TestABeatWithoutAnAnswerIsSoonFollowedByAnother(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Lease: 30 * time.Second})
		began := time.Now()
		var answered atomic.Int64
		s.Before(func(_ context.Context, call faulty.Call) error {
			after := time.Since(began)
			if after > 5*time.Second && after < 23*time.Second {
				return faulty.Fail(connect.CodeUnavailable, "away")
			}
			if call.Method == "Heartbeat" {
				answered.CompareAndSwap(0, int64(after))
			}
			return nil
		})
		stop := work(t, c, client.WorkerConfig{Wait: time.Second}, func(context.Context, *client.Execution) ([]byte, error) {
			time.Sleep(40 * time.Second)
			return nil, nil
		})
		until(t, s, id, succeeded)
		stop()
		if after := time.Duration(answered.Load()); after == 0 || after > 27*time.Second {
			t.Errorf("the first beat was answered after %v", after)
		}
	})
}

// savesAndFails is a handler whose second attempt returns what it finds of the first.
func savesAndFails(_ context.Context, e *client.Execution) ([]byte, error) {
	if e.Attempt == 2 {
		return e.Progress, nil
	}
	return nil, errors.Join(errors.New("no"), e.SetProgress([]byte("last")))
}

func TestLastProgressThatIsRefusedIsNotRepeated(t *testing.T) {
	for _, code := range []connect.Code{connect.CodeInvalidArgument, connect.CodeResourceExhausted, connect.CodeInternal} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			id := create(t, c, client.Job{ID: "a"})
			s.Before(func(_ context.Context, call faulty.Call) error {
				if call.Method == "Heartbeat" {
					return faulty.Fail(code, "never")
				}
				return nil
			})
			stop := work(t, c, client.WorkerConfig{}, savesAndFails)
			until(t, s, id, succeeded)
			stop()
			if calls := s.Calls("Heartbeat"); calls != 1 {
				t.Errorf("%s: %d heartbeat calls", code, calls)
			}
		})
	}
}

// A beat that hangs is one call's trouble: the next claim's short lease lives, whatever becomes of the long one's beat.
func TestABeatThatHangsKeepsNoOtherBack(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		long := create(t, c, client.Job{ID: "long", Lease: time.Hour})
		hangs := make(chan struct{}, 100)
		s.Before(func(ctx context.Context, call faulty.Call) error {
			if req, ok := call.Request.(*carillonv1.HeartbeatRequest); ok && req.GetItems()[0].GetExecutionId() == long {
				hangs <- struct{}{}
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		})
		shortDone := make(chan struct{})
		stop := work(t, c, client.WorkerConfig{Concurrency: 2}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			if e.ID == long {
				<-shortDone
				return nil, ctx.Err()
			}
			defer close(shortDone)
			for range 30 {
				time.Sleep(time.Second)
				if left := time.Until(e.Deadline()); left <= 0 {
					t.Errorf("the short lease ended %s ago", -left)
				}
			}
			return nil, ctx.Err()
		})
		<-hangs
		until(t, s, create(t, c, client.Job{ID: "short", Lease: 3 * time.Second}), succeeded)
		until(t, s, long, succeeded)
		stop()
	})
}

func TestProgressHasALimit(t *testing.T) {
	var e client.Execution
	if err := e.SetProgress(make([]byte, client.MaxProgress)); err != nil {
		t.Error(err)
	}
	if err := e.SetProgress(make([]byte, client.MaxProgress+1)); err == nil {
		t.Error("more than the limit was taken")
	}
}

func TestTheLastCheckpointIsSentBeforeASuccess(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{})
		defer work(t, c, client.WorkerConfig{}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			return nil, e.SetProgress([]byte("100%"))
		})()
		if e := until(t, s, id, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED); string(e.GetProgress()) != "100%" {
			t.Errorf("the progress is %q", e.GetProgress())
		}
	})
}
