package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var errNoCourier = errors.New("no courier")

type outOfStock struct {
	sku      string
	Response *http.Response
}

func (e *outOfStock) Error() string { return "out of " + e.sku }
func (e *outOfStock) Code() int     { return 7 }

// shipper returns a step without a policy that notes its calls, the first of which fail with errs.
func (f *fixture) shipper(errs ...error) func(context.Context) error {
	return func(ctx context.Context) error {
		return errorOf(durable.Run(ctx, "ship", func(context.Context) (_ int, err error) {
			f.note("ship")
			if len(errs) > 0 {
				err, errs = errs[0], errs[1:]
			}
			return 0, err
		}))
	}
}

func TestACaughtErrorIsTheSameInEveryReplay(t *testing.T) {
	f := start(t)
	_, missing := os.Open("/no such file")
	response := &http.Response{StatusCode: 402, Status: "secret", Body: http.NoBody}
	ship := f.shipper(fmt.Errorf("%w: %w", errNoCourier, errors.Join(&outOfStock{"tea", response}, missing)))
	f.work(func(ctx context.Context) error {
		err := ship(ctx)
		stock, _ := errors.AsType[*outOfStock](err)
		path, _ := errors.AsType[*fs.PathError](err)
		f.note(errors.Is(err, errNoCourier), errors.Is(err, io.EOF), isStepError(err), stock.sku, stock.Response.StatusCode)
		f.note(stock.Response.Status, path, errors.Is(path, fs.ErrNotExist))
		return errors.Join(f.step(ctx, "refund"), durable.Sleep(ctx, "settle", time.Minute), err)
	})
	const stock, path = "true false false tea 402", "open /no such file: no such file or directory true"
	f.Advance(time.Minute + time.Second)
	f.expectEvents("ship", stock, path, "refund", stock, path)
	f.requeue()
	f.expectEvents(stock, path)
}

func TestAnErrorThatOnlyTheFirstRunCouldTestStopsTheHandler(t *testing.T) {
	f := start(t)
	ship := f.shipper(&outOfStock{})
	f.work(func(ctx context.Context) error {
		if errors.As(ship(ctx), new(interface{ Code() int })) {
			return f.step(ctx, "refund")
		}
		return nil
	})
	f.Advance(time.Hour)
	f.expectEvents("ship")
	if e := f.expectState("parent", "DEAD"); !strings.Contains(e.GetError(), "test for it in the step's function") {
		t.Errorf("the error is %q", e.GetError())
	}
}

func TestARetryLoopRepeatsNoTry(t *testing.T) {
	f := start(t)
	f.config.Middleware = []client.Middleware{clienttest.ForceReplays(t)}
	keys := map[string]bool{}
	f.work(func(ctx context.Context) error {
		for turn := 0; ; turn++ {
			_, err := durable.Run(ctx, strings.Repeat("é", 64), func(ctx context.Context) (int, error) {
				f.note(turn)
				keys[durable.Key(ctx)] = true
				return 0, []error{io.EOF, io.EOF, nil}[turn]
			})
			if !errors.Is(err, io.EOF) {
				return err
			}
			_ = durable.Sleep(ctx, fmt.Sprint("pause ", turn), time.Minute)
		}
	})
	f.Advance(time.Hour)
	f.expectEvents("0", "1", "2")
	if f.expectState("parent", "SUCCEEDED"); len(keys) != 1 {
		t.Errorf("the tries have the keys %v", keys)
	}
}

func TestAnUncaughtErrorIsRetriedAlthoughAnotherBranchGoesOn(t *testing.T) {
	f := start(t)
	ship := f.shipper(io.EOF)
	f.work(func(ctx context.Context) error {
		hasFailed := make(chan struct{})
		return durable.Parallel(ctx,
			func(ctx context.Context) error { defer close(hasFailed); return ship(ctx) },
			func(ctx context.Context) error { <-hasFailed; return f.step(ctx, "bill") })
	})
	f.Advance(time.Hour)
	f.expectEvents("ship", "bill", "ship")
	f.expectState("parent", "SUCCEEDED")
}

func TestASnoozeOrAPanicIsNotCompensated(t *testing.T) {
	snooze := func() error { return client.SnoozeFor(time.Minute) }
	for name, fail := range map[string]func() error{"snooze": snooze, "panic": func() error { panic(1) }} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			calls := []func() error{fail, func() error { return nil }}
			f.work(func(ctx context.Context) (err error) {
				defer func() {
					if recover() != nil || err != nil {
						err = f.step(ctx, "refund")
					}
				}()
				call := calls[0]
				calls = calls[1:]
				return send(ctx, call)
			})
			f.Advance(time.Hour)
			f.expectEvents()
			f.expectState("parent", "SUCCEEDED")
		})
	}
}

// stepAfter runs a durable step that notes its name when ready is closed, and later than another step would need to begin.
func (f *fixture) stepAfter(ctx context.Context, name string, ready chan struct{}) error {
	return errorOf(durable.Run(ctx, name, func(context.Context) (int, error) {
		<-ready
		for range 30 {
			f.must(f.Client().GetJob(f.t.Context(), &carillonv1.GetJobRequest{Id: "parent"}))
		}
		f.note(name)
		return 0, nil
	}))
}

func TestARefundWaitsForAChargeThatAnotherBranchCallsDirectlyAfterAStep(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		isRefunding := make(chan struct{})
		return durable.Parallel(ctx,
			func(ctx context.Context) error {
				return errors.Join(f.stepAfter(ctx, "authorize", isRefunding), f.stepAfter(ctx, "charge", isRefunding))
			},
			func(ctx context.Context) error {
				_ = failToSend(ctx)
				close(isRefunding)
				return f.step(ctx, "refund")
			})
	})
	f.Advance(time.Hour)
	f.expectEvents("authorize", "charge", "refund")
}

func TestARefundWaitsForTheChargeAlthoughAnotherBranchHasReceivedTheFailure(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		hasFailed := make(chan struct{})
		return durable.Parallel(ctx,
			func(ctx context.Context) error { return f.stepAfter(ctx, "charge", hasFailed) },
			func(ctx context.Context) error { _ = failToSend(ctx); close(hasFailed); return nil },
			func(ctx context.Context) error { <-hasFailed; return f.step(ctx, "refund") })
	})
	f.Advance(time.Hour)
	f.expectEvents("charge", "refund")
}

func TestAnOldJournalReplaysTheBranchThatItTook(t *testing.T) {
	isAny := func(err error) bool { return true }
	cases := map[string]struct {
		recorded, state string
		isCaught        func(error) bool
		events          []string
	}{
		"any error":  {"refund", "SUCCEEDED", isAny, nil},
		"errors.Is":  {"refund", "SUCCEEDED", func(err error) bool { return errors.Is(err, errNoCourier) }, nil},
		"errors.As":  {"refund", "SUCCEEDED", func(err error) bool { return errors.As(err, new(*outOfStock)) }, nil},
		"message":    {"refund", "DEAD", func(err error) bool { return strings.Contains(err.Error(), "stock") }, nil},
		"added step": {"bill", "SUCCEEDED", isAny, []string{"ship"}},
		"formatted":  {"bill", "SUCCEEDED", func(err error) bool { return fmt.Errorf("%w", errors.Join(err)) == nil }, []string{"ship"}},
		"lost field": {"refund", "DEAD", func(err error) bool { e, ok := errors.AsType[*outOfStock](err); return ok && e.sku == "tea" }, nil},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			ship, isOld := f.shipper(), true
			f.work(func(ctx context.Context) error {
				if isOld {
					isOld = false
					run := &carillonv1.RecordJournalItem_Run{Run: &carillonv1.JournalRun{}}
					_, _, err := ctx.Value(journal.ScopeKey{}).(journal.Scope).Record(&carillonv1.RecordJournalItem{Name: c.recorded, Entry: run})
					return errors.Join(err, client.SnoozeFor(time.Second))
				}
				switch err := ship(ctx); {
				case err == nil:
					return f.step(ctx, "bill")
				case c.isCaught(err):
					return errors.Join(f.step(ctx, "refund"), durable.Sleep(ctx, "settle", time.Minute))
				default:
					return err
				}
			})
			f.Advance(time.Hour)
			f.expectEvents(c.events...)
			f.expectState("parent", c.state)
		})
	}
}

func TestOnlyTheChildrenThatLostARaceAreCancelled(t *testing.T) {
	f := start(t)
	children := map[string]durable.Child[int]{}
	begin := func(ctx context.Context, name string) (err error) {
		children[name], err = durable.Start(ctx, name, square, 2, client.Job{Schedule: client.After(time.Hour)})
		return err
	}
	f.work(func(ctx context.Context) error {
		_, _ = begin(ctx, "mail"), begin(ctx, "awaited")
		isStarted := make(chan struct{})
		return errorOf(durable.Race(ctx, "race",
			func(ctx context.Context) error {
				_ = begin(ctx, "started")
				close(isStarted)
				return errorOf(children["awaited"].Result(ctx))
			},
			func(ctx context.Context) error { return send(ctx, func() error { <-isStarted; return nil }) }))
	})
	f.Advance(day)
	for name, state := range map[string]string{"mail": "SUCCEEDED", "awaited": "CANCELLED", "started": "CANCELLED"} {
		f.expectState(children[name].JobID, state)
	}
}

func TestALingeringParentGetsTheResultOfARequeuedChild(t *testing.T) {
	f := start(t, clienttest.RealClock())
	f.config.Concurrency, f.config.Linger = 4, time.Minute
	ids, mayEnd := make(chan string, 1), make(chan struct{})
	f.Work(f.config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		switch {
		case string(e.Payload) == "a" && e.Attempt == 1:
			ids <- e.ID
			return nil, client.NonRetryable(io.EOF)
		case string(e.Payload) == "b":
			select {
			case <-mayEnd:
			case <-t.Context().Done():
			}
		case e.JobID == "parent":
			// A child that is started after a failure could be a compensation, so the one that fails comes last.
			b, _ := durable.StartJob[struct{}](ctx, "b", client.Job{Payload: []byte("b")})
			a, _ := durable.StartJob[struct{}](ctx, "a", client.Job{Payload: []byte("a")})
			outcomes, err := durable.Gather(ctx, a, b)
			if err != nil {
				return nil, err
			}
			return nil, outcomes[0].Err
		}
		return nil, nil
	})
	id := <-ids
	testwait.Until(t, "the child is a dead letter", func() bool {
		e, _ := f.Client().GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: id})
		return e.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	})
	f.must(f.Client().RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{id}}))
	close(mayEnd)
	f.awaitEnd("SUCCEEDED")
}
