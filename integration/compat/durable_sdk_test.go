package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	"github.com/carillon-scheduler/carillon/fsm/bound"
)

// work runs a worker of the current Go SDK on a queue until each of the jobs has ended an attempt other than by a suspension.
// It returns the result or the error of those attempts.
func work(s *server, queue string, handler client.Handler, jobs ...string) map[string]string {
	c, err := client.New(s.url(), client.WithToken(s.token), client.WithWarningHandler(func(client.Warning) {}))
	if err != nil {
		s.fail("%w", err)
		return nil
	}
	defer c.Close()
	var ended sync.Map
	observe := func(next client.Handler) client.Handler {
		return func(ctx context.Context, e *client.Execution) ([]byte, error) {
			result, err := next(ctx, e)
			if err == nil {
				ended.Store(e.JobID, string(result))
			} else if !errors.Is(err, durable.ErrSuspended) {
				ended.Store(e.JobID, err.Error())
			}
			return result, err
		}
	}
	config := client.WorkerConfig{Queues: []string{queue}, Middleware: []client.Middleware{observe}, Logger: slog.New(slog.DiscardHandler)}
	ctx, stop := context.WithCancel(s.ctx)
	var running errgroup.Group
	running.Go(func() error { return client.NewWorker(c, config, handler).Run(ctx) })
	outcomes := map[string]string{}
	for _, job := range jobs {
		s.await("job "+job+" has run", func() bool {
			outcome, ok := ended.Load(job)
			outcomes[job], _ = outcome.(string)
			return ok
		})
	}
	stop()
	if err := running.Wait(); err != nil {
		s.fail("%w", err)
	}
	return outcomes
}

// resumeFixtureJob is a handler that could have written the journals of populateJournals and populateChildren.
func resumeFixtureJob(ctx context.Context, e *client.Execution) (result []byte, err error) {
	result, _ = durable.Run(ctx, "charge", func(context.Context) ([]byte, error) { return []byte("new charge"), nil })
	switch e.JobID {
	case "parent":
		for _, name := range []string{"pack", "ship", "invoice"} {
			child, _ := durable.StartJob[[]byte](ctx, name, client.Job{Queue: "unused"})
			text, _ := child.Result(ctx)
			result = fmt.Appendf(result, ", %s", text)
		}
		return result, nil
	case "sleeper":
		_ = durable.Sleep(ctx, "settle", time.Hour)
	}
	signal, payload, err := durable.WaitAny[[]byte](ctx, "approval", 0, "approved")
	return fmt.Appendf(result, ", %s=%s", signal, payload), err
}

func TestTheCurrentSDKResumesTheJournalsOfARelease(t *testing.T) {
	withCurrentBinary(t, 4, func(t *testing.T, f *fixture) {
		for levelFlag, level := range map[string]int{keepLevel: bound.BaseLevel, raiseLevel: bound.MaxLevel} {
			must(t, f.serve(t.Context(), unpackFixture(t, f, stoppedArchive), fixtureEnd, syscall.SIGTERM, func(s *server) {
				awaitLevel(s, level)
				complete(s, openLease(f, "durable"), `"succeeded": {}`)
				complete(s, openLease(f, "children"), `"succeeded": {"resultText": "shipped"}`)
				s.call("JournalService.SignalJob", signalFormat, "waiter", "yes")
				advance(s, wakeTime)
				complete(s, claimOne(s, "children"), `"succeeded": {"resultText": "invoiced"}`)
				tick(s)
				got := work(s, "durable", resumeFixtureJob, "sleeper", "waiter", "timed-waiter", "signalled-early", "parent")
				for job, want := range map[string]string{
					"sleeper":         "sleeper, approved=for sleeper",
					"waiter":          "waiter, approved=yes",
					"timed-waiter":    "timed-waiter, =",
					"signalled-early": "new charge, approved=for signalled-early",
					"parent":          "parent, packed, shipped, invoiced",
				} {
					expectEqual(s, fmt.Sprintf("at level %d, the result of %s", level, job), got[job], want)
				}
			}, levelFlag))
		}
	})
}

// The release did not record the failure of a step without a policy, so its journal has only the refund that followed.
func TestAnOrderThatAReleaseHasRefundedIsNotShipped(t *testing.T) {
	withCurrentBinary(t, 5, func(t *testing.T, f *fixture) {
		afterUpgrade(t, f, func(s *server) {
			advance(s, wakeTime)
			got := work(s, "caught", func(ctx context.Context, _ *client.Execution) ([]byte, error) {
				step := func(name string) ([]byte, error) {
					return durable.Run(ctx, name, func(context.Context) ([]byte, error) {
						t.Errorf("the step %s ran", name)
						return nil, nil
					})
				}
				if _, err := step("charge"); err != nil {
					return nil, err
				}
				outcome, err := step("ship")
				if err != nil {
					outcome, err = step("refund")
				}
				return outcome, errors.Join(err, durable.Sleep(ctx, "settle", time.Hour))
			}, "caught")
			expectEqual(s, "the result", got["caught"], "refunded")
		})
	})
}
