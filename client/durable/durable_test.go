package durable_test

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Most handlers in these tests ignore errors, which must not change how an attempt ends.

func TestAMonthLongJobRunsOnTheVirtualClock(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		_ = f.step(ctx, "charge")
		n, _, _ := durable.Wait[int](ctx, "approved", 0)
		child, _ := durable.Start(ctx, "ship", square, n, client.Job{Schedule: client.After(day)})
		result, _ := child.Result(ctx)
		_ = f.step(ctx, fmt.Sprint("shipped ", result))
		_ = durable.SleepUntil(ctx, "settle", clienttest.Epoch.Add(30*day))
		return f.step(ctx, "close")
	})
	f.Advance(10 * day)
	f.expectEvents("charge")
	f.expectState("parent", "SUSPENDED")
	f.signal("approved", "7")
	f.Advance(20*day - time.Millisecond)
	f.expectEvents("shipped 49")
	f.Advance(time.Millisecond)
	f.expectEvents("close")
	e := f.expectState("parent", "SUCCEEDED")
	for entry, err := range f.Client().GetJournal(t.Context(), &carillonv1.GetJournalRequest{Id: e.GetId(), PageSize: 2}) {
		f.must(entry, err)
		f.note(entry.GetName())
	}
	f.expectEvents("charge", "approved", "approved", "ship", "shipped 49", "settle", "close")
}

func TestWaitsKeepTheirFirstOutcome(t *testing.T) {
	f := start(t)
	f.signal("early", "")
	f.work(func(ctx context.Context) error {
		_ = durable.SleepUntil(ctx, "past", time.Time{})
		_, early, _ := durable.Wait[int](ctx, "early", -1)
		_, late, _ := durable.Wait[int](ctx, "late", time.Hour)
		signal, reason, err := durable.WaitAny[string](ctx, "decision", day, "yes", "no")
		if err == nil {
			f.note(early, late, signal, reason)
		}
		return err
	})
	f.Advance(2 * time.Hour)
	f.signal("late", "1")
	id := f.expectState("parent", "SUSPENDED").GetId()
	f.must(f.Client().SignalExecution(t.Context(), &carillonv1.SignalExecutionRequest{Id: id, Name: "no", Payload: []byte(`"price"`)}))
	f.Advance(0)
	f.expectEvents("true false no price")
}

func TestAFailedFunctionMayRunAgainWithTheSameKey(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		for _, failure := range []error{io.EOF, nil} {
			value, err := durable.Run(ctx, "flaky", func(ctx context.Context) (any, error) {
				f.note(durable.Key(ctx))
				return 1.0, failure
			})
			f.note(fmt.Sprintf("%T", value), err, durable.Key(ctx))
		}
		return nil
	})
	f.Advance(time.Second)
	sum := sha256.Sum256([]byte(f.expectState("parent", "SUCCEEDED").GetId() + "\x00flaky"))
	key := "step:" + hex.EncodeToString(sum[:])[:32]
	f.expectEvents(key, "<nil> EOF", key, "float64 <nil>") // the decoded value, as in a replay
}

func TestCaseD2AFrozenWorkerIsRefusedAndStops(t *testing.T) {
	f := start(t)
	f.config.Lease = time.Hour // so that no heartbeat discovers the loss
	frozen, thaw := make(chan struct{}), make(chan struct{})
	var attempts atomic.Int32
	f.work(func(ctx context.Context) error {
		attempt := attempts.Add(1)
		stored, err := durable.Run(ctx, "charge", func(context.Context) (int32, error) {
			if attempt == 1 {
				close(frozen)
				<-thaw
			}
			return attempt, nil
		})
		f.note(stored, errors.Is(err, client.ErrLeaseLost), context.Cause(ctx))
		_ = f.step(ctx, "ship")
		return nil
	})
	f.tick(time.Second)
	<-frozen
	f.tick(2 * time.Hour)
	close(thaw)
	f.Advance(time.Hour)
	f.expectEvents("0 true lease is lost", "2 false <nil>", "ship")
	f.expectState("parent", "SUCCEEDED")
}

func TestCaseD5OneSlotGathersAThousandChildren(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		f.note("attempt")
		children := make([]durable.Child[int], 1000)
		var starting sync.WaitGroup
		for i := range children {
			options := client.Job{Schedule: client.After(time.Duration(i%10) * time.Second)}
			starting.Go(func() { children[i], _ = durable.Start(ctx, fmt.Sprint("child-", i), square, i-1, options) })
		}
		starting.Wait()
		outcomes, err := durable.Gather(ctx, children...)
		for i, o := range outcomes {
			if o.Err != nil || o.Result != (i-1)*(i-1) {
				f.note(i, "of", len(outcomes), o.Err)
			}
		}
		return err
	})
	f.Advance(time.Minute)
	f.expectEvents("attempt", "attempt", `0 of 1000 child "child-0" failed: negative`)
	f.expectState("parent", "SUCCEEDED")
}

func TestCaseD7NewCodeAddsAStepAndSwallowsTheSuspension(t *testing.T) {
	f := start(t)
	stop := f.work(func(ctx context.Context) error {
		_ = f.step(ctx, "charge")
		return durable.Sleep(ctx, "settle", 7*day)
	})
	f.Advance(day)
	f.expectEvents("charge")
	stop()
	f.work(func(ctx context.Context) error {
		_ = f.step(ctx, "added")
		_ = f.step(ctx, "charge")
		_ = durable.Sleep(ctx, "settle", 7*day)
		_ = f.step(ctx, "close")
		return nil
	})
	f.must(f.Client().RetryExecution(t.Context(), &carillonv1.RetryExecutionRequest{Id: f.expectState("parent", "SUSPENDED").GetId()}))
	f.Advance(6*day - time.Second)
	f.expectEvents("added")
	f.expectState("parent", "SUSPENDED")
	f.Advance(2 * time.Second)
	f.expectEvents("close")
}

func TestMiddlewareSeesASuspensionAndCannotHideIt(t *testing.T) {
	f := start(t)
	f.config.Middleware = []client.Middleware{func(next client.Handler) client.Handler {
		return func(ctx context.Context, e *client.Execution) ([]byte, error) {
			f.note(errors.Is(errorOf(next(ctx, e)), durable.ErrSuspended))
			return nil, nil
		}
	}}
	f.work(func(ctx context.Context) error { panic(durable.Sleep(ctx, "nap", day)) })
	f.Advance(time.Hour)
	f.expectEvents("true")
	f.expectState("parent", "SUSPENDED")
}

func TestRunningStepsAreRecordedAfterTheHandlerReturns(t *testing.T) {
	f := start(t)
	var steps errgroup.Group
	var attempts atomic.Int32
	f.work(func(ctx context.Context) error {
		if attempts.Add(1) > 1 {
			return errors.Join(f.step(ctx, "a"), f.step(ctx, "b"), f.step(ctx, "c"), f.step(ctx, "new"))
		}
		begun, returned := make(chan struct{}), make(chan struct{})
		defer close(returned)
		for _, name := range []string{"a", "b", "c"} {
			steps.Go(func() error {
				return errorOf(durable.Run(ctx, name, func(context.Context) (struct{}, error) {
					begun <- struct{}{}
					return <-returned, nil
				}))
			})
			<-begun
		}
		return io.EOF
	})
	f.Advance(day)
	f.expectEvents("new")
	f.must(nil, steps.Wait())
}

func TestAShutdownRecordsTheFinishedStepAndStartsNoOther(t *testing.T) {
	f := start(t)
	f.config.Grace = -1
	begun := make(chan struct{})
	stop := f.work(func(ctx context.Context) error {
		_, _ = durable.Run(ctx, "charge", func(ctx context.Context) (struct{}, error) {
			close(begun)
			return <-ctx.Done(), nil
		})
		_ = f.step(context.WithoutCancel(ctx), "ship")
		return nil
	})
	f.tick(time.Second)
	<-begun
	stop()
	f.expectEvents()
	f.work(func(ctx context.Context) error { return errors.Join(f.step(ctx, "charge"), f.step(ctx, "ship")) })
	f.Advance(0)
	f.expectEvents("ship")
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) Do(req *http.Request) (*http.Response, error) { return f(req) }

func TestALostResponseDoesNotRepeatTheFunction(t *testing.T) {
	f := start(t)
	var records atomic.Int32
	direct := &http.Transport{DisableKeepAlives: true}
	c := f.NewClient(client.WithTransport(transportFunc(func(req *http.Request) (*http.Response, error) {
		res, err := direct.RoundTrip(req)
		if err == nil && strings.HasSuffix(req.URL.Path, "/RecordJournal") && records.Add(1) == 1 {
			return nil, errors.Join(errors.New("connection lost"), res.Body.Close())
		}
		return res, err
	})))
	f.Advance(time.Second)
	working, stop := context.WithCancel(t.Context())
	defer stop()
	f.must(nil, client.NewWorker(c, f.config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		defer stop()
		f.note(durable.Run(ctx, "charge", returning(12)))
		f.note(records.Load(), "requests")
		return nil, nil
	}).Run(working))
	f.expectEvents("12 <nil>", "2 requests")
}

func TestFirstReturnsTheEarliestChildOrTimesOut(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		slow, _ := durable.Start(ctx, "slow", square, 2, client.Job{Schedule: client.After(2 * day)})
		fast, _ := durable.Start(ctx, "fast", square, 3, client.Job{Schedule: client.After(time.Hour)})
		_, isSoon, _ := durable.First(ctx, "soon", time.Minute, slow, fast)
		first, ok, _ := durable.First(ctx, "first", 0, slow, fast)
		result, _ := first.Result(ctx)
		_, _ = durable.Run(ctx, "cancel", func(ctx context.Context) (struct{}, error) {
			return struct{}{}, errorOf(f.Client().DeleteJob(ctx, &carillonv1.DeleteJobRequest{Id: slow.JobID}))
		})
		if failed, isFailed := errors.AsType[*durable.ChildError](errorOf(slow.Result(ctx))); isFailed {
			f.note(isSoon, ok, first.Name, result, failed.Name, failed.Cancelled)
		}
		return nil
	})
	f.Advance(day)
	f.expectEvents("false true fast 9 slow true")
}

func TestChildrenMayBePlainJobsAndWorkflows(t *testing.T) {
	f := start(t)
	f.Work(client.WorkerConfig{Queues: []string{"other"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		_ = durable.Sleep(ctx, "nap", time.Hour)
		return e.Payload, f.step(ctx, "run "+e.Step+string(e.Payload))
	})
	f.work(func(ctx context.Context) error {
		plain, _ := durable.StartJob[[]byte](ctx, "plain", client.Job{Queue: "other", Payload: []byte("not JSON")})
		result, _ := plain.Result(ctx)
		flow, _ := durable.StartJob[struct{}](ctx, "flow", client.Job{Queue: "other", Steps: []client.Step{{Name: "a"}, {Name: "b", After: []string{"a"}}}})
		return errors.Join(errorOf(flow.Result(ctx)), f.step(ctx, "got "+string(result)))
	})
	f.Advance(day)
	f.expectEvents("run not JSON", "run a", "run b", "got not JSON")
	f.expectState("parent", "SUCCEEDED")
}

func TestAnUndecodableValueIsRetriedAndCanBeForgotten(t *testing.T) {
	f := start(t)
	f.signal("amount", `"twelve"`)
	f.work(func(ctx context.Context) error {
		_ = f.step(ctx, "charge")
		n, _, _ := durable.Wait[int](ctx, "amount", 0)
		_ = f.step(ctx, fmt.Sprint("refund ", n))
		return nil
	})
	f.Advance(time.Hour)
	e := f.expectState("parent", "DEAD")
	if e.GetAttempt() != 5 || !strings.Contains(e.GetError(), `"amount" as int`) {
		t.Errorf("attempt %d failed with %q", e.GetAttempt(), e.GetError())
	}
	f.must(f.Client().RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{e.GetId()}, Forget: []string{"amount"}}))
	f.signal("amount", "12")
	f.Advance(time.Second)
	f.expectEvents("charge", "refund 12")
}

func TestLimitsAndMisuseMakeADeadLetterThatNamesTheCause(t *testing.T) {
	f := startAlone(t, client.Job{}) // the SDK resumes thousands of goroutines one by one, and waits for an idle process after each
	fill := func(ctx context.Context, entries, size int) {
		var steps sync.WaitGroup
		for i := range entries {
			steps.Go(func() { _, _ = durable.Run(ctx, fmt.Sprint(i), returning(make([]byte, size))) })
		}
		steps.Wait()
	}
	child := func(job client.Job) func(context.Context) {
		return func(ctx context.Context) { _, _ = durable.Start(ctx, "child", square, 1, job) }
	}
	var isDeployed atomic.Bool
	cases := map[string]struct {
		cause    string
		attempts uint32
		handle   func(context.Context)
	}{
		"value":   {"262145 bytes", 1, func(ctx context.Context) { fill(ctx, 1, client.MaxResult+1) }},
		"entries": {"2000", 1, func(ctx context.Context) { fill(ctx, 2001, 1) }},
		"bytes": {"8388608", 2, func(ctx context.Context) { // the second attempt loads several pages
			fill(ctx, 31, client.MaxResult)
			_ = durable.Sleep(ctx, "nap", time.Minute)
			_, _ = durable.Run(ctx, "last", returning(make([]byte, client.MaxResult)))
		}},
		"unencodable": {"unsupported type", 1, func(ctx context.Context) { _, _ = durable.Run(ctx, "f", returning(func() {})) }},
		"name":        {"1 to 128 bytes", 1, func(ctx context.Context) { _ = f.step(ctx, "two\nlines") }},
		"twice":       {"used twice", 1, func(ctx context.Context) { fill(ctx, 1, 1); _ = f.step(ctx, "0") }},
		"nested": {"cannot make durable calls", 1, func(ctx context.Context) {
			_, _ = durable.Run(ctx, "outer", func(ctx context.Context) (int, error) { return 0, f.step(ctx, "inner") })
		}},
		"kind": {"recorded as a sleep", 2, func(ctx context.Context) {
			if !isDeployed.Swap(true) {
				_ = durable.Sleep(ctx, "after", time.Minute)
			}
		}},
		"reminder": {"durable.WaitAny", 1, func(ctx context.Context) {
			for range 2 {
				_, _, _ = durable.Wait[bool](ctx, "approved", -1)
			}
		}},
		"deadline": {"give Wait, WaitAny or First a timeout", 1, func(ctx context.Context) {
			fill(ctx, 1, 1)
			ctx, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			_ = awaitReply(ctx)
		}},
		"no-branches": {"at least one branch", 1, func(ctx context.Context) { _, _ = durable.Race(ctx, "race") }},
		"full":        {"2000 entries", 1, func(ctx context.Context) { fill(ctx, 2000, 1) }},
		"signals":     {"1 to 100", 1, func(ctx context.Context) { _, _, _ = durable.WaitAny[int](ctx, "nothing", 0) }},
		"stranger":    {"not a child", 1, func(ctx context.Context) { _, _ = durable.Child[int]{}.Result(ctx) }},
		"key":         {"IdempotencyKey", 1, child(client.Job{IdempotencyKey: "k"})},
		"recurring":   {"one-shot", 1, child(client.Job{Schedule: client.Every(day)})},
		"truncated": {"truncated", 2, func(ctx context.Context) {
			c, _ := durable.Start(ctx, "child", filler, client.MaxResult+1, client.Job{})
			_, _ = c.Result(ctx)
		}},
		"unavailable": {"unsupported type", 2, func(ctx context.Context) {
			c, _ := durable.Start(ctx, "child", opaque, 0, client.Job{})
			_, _ = c.Result(ctx)
		}},
	}
	f.work(func(context.Context) error { return nil })
	f.config.Queues = []string{"cases"}
	f.Work(f.config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		cases[e.JobID].handle(ctx)
		_ = f.step(ctx, "after")
		return nil, nil
	})
	for id := range cases {
		f.must(f.Client().Create(t.Context(), client.Job{ID: id, Queue: "cases"}))
	}
	f.Advance(time.Hour)
	f.expectEvents()
	for id, c := range cases {
		if e := f.expectState(id, "DEAD"); e.GetAttempt() != c.attempts || !strings.Contains(e.GetError(), c.cause) {
			t.Errorf("%s: attempt %d failed with %q, want attempt %d and %q", id, e.GetAttempt(), e.GetError(), c.attempts, c.cause)
		}
	}
}

func TestACallOutsideAHandlerIsRefused(t *testing.T) {
	if err := durable.Sleep(t.Context(), "nap", 0); err == nil || !strings.Contains(err.Error(), "clienttest") {
		t.Errorf("Sleep returned %v", err)
	}
}
