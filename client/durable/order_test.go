package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// offer is a step that finishes when ready is closed, even if its context has ended.
func offer(ctx context.Context, name string, ready <-chan struct{}) error {
	return errorOf(durable.Run(ctx, name, func(context.Context) (struct{}, error) { return <-ready, nil }))
}

func sleeping(name string, d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error { return durable.Sleep(ctx, name, d) }
}

func TestEveryReplayBuysFromTheFirstOffer(t *testing.T) {
	styles := map[string]func(ctx context.Context, branches ...func(context.Context) error){
		"parallel": func(ctx context.Context, branches ...func(context.Context) error) {
			_ = durable.Parallel(ctx, branches...)
		},
		"goroutines": func(ctx context.Context, branches ...func(context.Context) error) {
			done := make(chan error)
			for _, branch := range branches {
				go func() { done <- branch(ctx) }()
			}
			for range branches {
				<-done
			}
		},
	}
	for style, runAll := range styles {
		t.Run(style, func(t *testing.T) {
			f := startAlone(t, client.Job{})
			f.work(func(ctx context.Context) error {
				offers, now, later := make(chan string, 3), make(chan struct{}), make(chan struct{})
				close(now)
				ask := func(name string, ready chan struct{}) func(context.Context) error {
					return func(ctx context.Context) error {
						err := offer(ctx, name, ready)
						offers <- name
						if ready == now {
							close(later)
						}
						return err
					}
				}
				runAll(ctx, ask("a", later), ask("b", now), ask("c", later))
				_ = f.step(ctx, "buy from "+<-offers)
				for i := range 5 {
					_ = durable.Sleep(ctx, fmt.Sprint("nap ", i), time.Hour)
				}
				return nil
			})
			f.Advance(day)
			f.expectEvents("buy from b")
			f.expectState("parent", "SUCCEEDED")
		})
	}
}

func TestTheEarlierOfASignalAndATimerWinsHoweverLateTheReplay(t *testing.T) {
	for signalAfter, want := range map[time.Duration]string{time.Minute: "winner 1", 2 * time.Hour: "winner 0"} {
		t.Run(want, func(t *testing.T) {
			f := start(t)
			handler := func(ctx context.Context) error {
				winner, _ := durable.Race(ctx, "race", sleeping("timer", time.Hour), awaitReply)
				_ = f.step(ctx, fmt.Sprint("winner ", winner))
				return durable.Sleep(ctx, "nap", time.Hour)
			}
			stop := f.work(handler)
			f.Advance(time.Second)
			stop()
			f.Advance(signalAfter)
			f.signal("reply", "")
			f.Advance(day)
			f.work(handler)
			f.Advance(day)
			f.expectEvents(want)
			f.expectState("parent", "SUCCEEDED")
		})
	}
}

func TestALosingFunctionIsCancelledAndNotCalledByAReplay(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		begun := make(chan struct{})
		slow := func(ctx context.Context) error {
			_, _ = durable.RunWith(ctx, "slow", durable.Policy{}, func(ctx context.Context) (int, error) {
				f.note("slow")
				close(begun)
				<-ctx.Done()
				return 0, ctx.Err()
			})
			return f.step(ctx, "after the loss")
		}
		f.note(durable.Race(ctx, "race", slow, func(ctx context.Context) error { return offer(ctx, "fast", begun) }))
		return durable.Sleep(ctx, "nap", time.Hour)
	})
	f.Advance(day)
	f.expectEvents("slow", "1 <nil>", "1 <nil>")
}

func TestARaceKeepsItsPlaceInTheOrderIfALoserIsSlowToReturn(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		begun, lost, passed := make(chan struct{}), make(chan struct{}), make(chan struct{})
		slow := func(ctx context.Context) error {
			return errorOf(durable.Run(ctx, "slow", func(ctx context.Context) (struct{}, error) {
				close(begun)
				<-ctx.Done()
				close(lost)
				return <-passed, ctx.Err()
			}))
		}
		_ = durable.Parallel(ctx, func(ctx context.Context) error {
			defer f.note("race")
			return errorOf(durable.Race(ctx, "race", slow, func(ctx context.Context) error { return offer(ctx, "fast", begun) }))
		}, func(ctx context.Context) error {
			defer close(passed)
			defer f.note("other")
			return offer(ctx, "other", lost)
		})
		return durable.Sleep(ctx, "nap", time.Hour)
	})
	f.Advance(day)
	f.expectEvents("other", "race", "other", "race")
}

func TestARaceKeepsAWinnerThatMadeNoDurableCall(t *testing.T) {
	f := start(t)
	var attempts atomic.Int32
	f.work(func(ctx context.Context) error {
		attempt, fastHasEnded := attempts.Add(1), make(chan struct{})
		ordinary := func(fastIn int32) func(context.Context) error {
			return func(ctx context.Context) error {
				switch attempt {
				case fastIn:
					close(fastHasEnded)
				case 1:
					<-ctx.Done()
				default:
					<-fastHasEnded
				}
				return nil
			}
		}
		winner, _ := durable.Race(ctx, "race", awaitReply, ordinary(1), ordinary(2))
		_ = f.step(ctx, fmt.Sprint("winner ", winner))
		return durable.Sleep(ctx, "nap", time.Hour)
	})
	f.Advance(day)
	f.expectEvents("winner 1")
	f.expectState("parent", "SUCCEEDED")
}

func TestABranchInOrdinaryCodeStillAsksBeforeTheSuspension(t *testing.T) {
	f := start(t)
	f.config.Linger = -1
	isIdle, noteIdle := context.WithCancel(t.Context())
	defer noteIdle()
	f.workThrough(func(method string) error {
		if method == "AwaitJournal" {
			noteIdle()
		}
		return nil
	}, func(ctx context.Context) error {
		answered := make(chan error, 1)
		go func() {
			defer noteIdle()
			answered <- awaitReply(ctx)
		}()
		<-isIdle.Done()
		return errors.Join(f.step(ctx, "ask"), <-answered)
	})
	f.Advance(time.Hour)
	f.expectEvents("ask")
	f.signal("reply", "")
	f.Advance(0)
	f.expectState("parent", "SUCCEEDED")
}

func TestAHandlerMayReturnWhileAGoroutineWaits(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		done := make(chan error, 2)
		go func() { done <- awaitReply(ctx) }()
		go func() { done <- durable.Sleep(ctx, "timer", time.Hour) }()
		return <-done
	})
	f.Advance(2 * time.Hour)
	f.expectState("parent", "SUCCEEDED")
}

func TestRecordedCallsIgnoreTheirArguments(t *testing.T) {
	f := start(t)
	var attempts atomic.Int32
	f.work(func(ctx context.Context) error {
		policy, d := durable.Policy{}, time.Hour
		if attempts.Add(1) > 1 {
			policy.Timeout, d = -1, 200*365*day
		}
		_, _ = durable.RunWith(ctx, "step", policy, returning(1))
		return errors.Join(durable.Sleep(ctx, "nap", d), durable.Sleep(ctx, "past", -time.Hour))
	})
	f.Advance(2 * time.Hour)
	f.expectState("parent", "SUCCEEDED")
}

// noteJournalCalls makes an event of each request to the journal service.
func (f *fixture) noteJournalCalls(method string) error {
	if strings.HasSuffix(method, "Journal") {
		f.note(method)
	}
	return nil
}

func TestASequentialHandlerNeedsOneRequestForEachCall(t *testing.T) {
	f := start(t)
	f.workThrough(f.noteJournalCalls, func(ctx context.Context) error {
		_, _ = durable.Run(ctx, "first", returning(1))
		_ = durable.Sleep(ctx, "nap", time.Hour)
		return errorOf(durable.Run(ctx, "last", returning(1)))
	})
	f.Advance(time.Minute)
	f.expectEvents("RecordJournal", "RecordJournal")
	f.signal("unrelated", "")
	f.Advance(day)
	f.expectEvents("LoadJournal", "AwaitJournal", "RecordJournal")
}

func TestAReplayStoresNoLogLineTwice(t *testing.T) {
	f := start(t)
	f.config.CaptureLogs = true
	f.work(func(ctx context.Context) error {
		for i := range 3 {
			client.Logger(ctx).Info(fmt.Sprint("before nap ", i))
			if err := durable.Sleep(ctx, fmt.Sprint("nap ", i), time.Hour); err != nil {
				return err
			}
		}
		client.Logger(ctx).Info("awake")
		return nil
	})
	f.Advance(day)
	req := &carillonv1.GetExecutionLogsRequest{Id: f.expectState("parent", "SUCCEEDED").GetId()}
	for line, err := range f.Client().FollowExecutionLogs(t.Context(), req) {
		f.must(line, err)
		f.note(line.GetText())
	}
	f.expectEvents("before nap 0", "before nap 1", "before nap 2", "awake")
}

func TestAttemptsLeftAllowsForSuspensionsAndNewEntries(t *testing.T) {
	f := startWith(t, client.Job{Retry: &client.RetryPolicy{MaxAttempts: 3}})
	f.Work(f.config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		for i := range 4 {
			if err := durable.Sleep(ctx, fmt.Sprint("nap ", i), time.Hour); err != nil {
				return nil, err
			}
		}
		if e.Attempt == 6 {
			f.note(e.AttemptsLeft(), "before the step")
			_, _ = durable.Run(ctx, "step", returning(1))
		}
		f.note(e.AttemptsLeft())
		return nil, io.EOF
	})
	f.Advance(day)
	f.expectEvents("2", "1 before the step", "2", "1", "0")
	f.expectState("parent", "DEAD")
}

func TestAWorkerWhoseLeaseMayHaveEndedStartsNoStep(t *testing.T) {
	for isLost, want := range map[bool]string{false: "attempt 1", true: "attempt 2"} {
		t.Run(want, func(t *testing.T) {
			f := start(t)
			f.config.Lease = time.Second
			var attempts atomic.Int32
			var isThawed atomic.Bool
			frozen := make(chan struct{})
			f.workThrough(func(method string) error {
				if method == "Heartbeat" && !isThawed.Load() {
					return io.ErrUnexpectedEOF
				}
				return nil
			}, func(ctx context.Context) error {
				attempt := attempts.Add(1)
				if attempt == 1 {
					time.Sleep(f.config.Lease) // the worker goes by its own clock, and nothing announces the lease's end
					close(frozen)
				}
				return f.step(ctx, fmt.Sprint("attempt ", attempt))
			})
			f.tick(time.Millisecond)
			<-frozen
			if isLost {
				f.tick(time.Minute)
			}
			isThawed.Store(true)
			f.Advance(time.Hour)
			f.expectEvents(want)
		})
	}
}
