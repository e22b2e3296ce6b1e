package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// run is one Run of a worker.
type run struct {
	worker *Worker
	log    *slog.Logger
	slots  *slots
	line   *line
	held   *held
	// handler is the worker's within its middleware.
	handler Handler
	// unanswered: the last claim failed, and that was told.
	unanswered bool

	// work outlives Run's context: heartbeats and completions go on under it until everything is settled.
	work    context.Context
	endWork context.CancelFunc
	// handling is what handlers' contexts are made of.
	handling    context.Context
	endHandling context.CancelCauseFunc

	completions *merger[*completion]
	// handlers run user code; executions go on until their completion is settled.
	handlers, executions, background sync.WaitGroup
}

func newRun(ctx context.Context, w *Worker) *run {
	r := &run{worker: w, log: w.config.Logger.With("worker", w.config.Name), held: newHeld()}
	r.slots = newSlots(w.config.Concurrency+w.config.Prefetch, w.config.ClaimBatch)
	r.line = newLine(w.config.Concurrency)
	r.handler = wrapped(w.handler, w.config.Middleware)
	r.work, r.endWork = context.WithCancel(context.WithoutCancel(ctx))
	r.handling, r.endHandling = context.WithCancelCause(r.work)
	r.completions = newMerger(r.sendCompletions, completionLimits)
	return r
}

// start runs what a claim brought, or lets it wait in line. The leases of a repeated claim may be as old as its first try, so
// they are extended at once.
func (r *run) start(ctx context.Context, leases []*carillonv1.Lease, repeated bool) {
	if ctx.Err() != nil {
		r.release(leases)
		return
	}
	now := time.Now()
	r.slots.take(len(leases))
	executions := make([]*Execution, len(leases))
	for i, lease := range leases {
		executions[i] = newExecution(lease, now)
		d := r.deliver(executions[i])
		r.metrics().claimedOne(d.execution)
		r.held.add(d.execution, now)
		r.handlers.Add(1)
		r.executions.Add(1)
		r.metrics().waits(d.execution, 1)
		if r.line.join(d) {
			r.begin(d)
		}
	}
	if repeated {
		r.held.hurryThese(executions, now)
	}
}

// deliver makes the context of e's handler.
func (r *run) deliver(e *Execution) *delivery {
	ctx, cancel := context.WithCancelCause(r.handling)
	e.cancel = cancel
	e.hasProgress = func() { r.held.soon(e, time.Now()) }
	ctx = context.WithValue(traceOf(ctx, e), loggerKey{}, executionLogger{r.log, e})
	return &delivery{ctx: ctx, execution: e}
}

// begin runs an execution that has a place.
func (r *run) begin(d *delivery) {
	r.metrics().waits(d.execution, -1)
	r.metrics().began(d.execution)
	r.executions.Go(func() { r.execute(d.ctx, d.execution) })
}

// giveBack ends an execution that was never begun: it is uncounted, unless its lease is lost or it was cancelled.
func (r *run) giveBack(d *delivery) {
	r.metrics().waits(d.execution, -1)
	r.slots.handled()
	r.handlers.Done()
	r.executions.Go(func() {
		defer r.dropped(d.execution)
		if errors.Is(context.Cause(d.ctx), ErrLeaseLost) {
			r.metrics().leaseLost(d.execution)
			return
		}
		r.settle(&carillonv1.CompleteItem{
			ExecutionId: d.execution.id, LeaseToken: d.execution.token,
			Outcome: &carillonv1.CompleteItem_Released{Released: &carillonv1.Released{}},
		})
	})
}

// dropped says that nothing more comes of an execution.
func (r *run) dropped(e *Execution) {
	r.held.remove(e)
	r.slots.settled()
	e.cancel(nil)
	r.executions.Done()
}

func (r *run) metrics() *Metrics { return r.worker.config.Metrics }

// errNotReturned is the failure of a handler that ended its goroutine, as t.FailNow and runtime.Goexit do.
var errNotReturned = errors.New("the handler ended its goroutine instead of returning")

// execute runs the handler and settles the execution. The heartbeats go on until that is done.
func (r *run) execute(ctx context.Context, e *Execution) {
	defer r.dropped(e)

	var end *outcome
	began := time.Now()
	defer func() { r.ended(ctx, e, began, end) }() // also if the handler does not return
	end = r.handle(ctx, e)
}

// handle calls the handler and reads what it returns. A panic on the way is a failure, also one of the returned error's
// methods: those of a nil pointer in it do.
func (r *run) handle(ctx context.Context, e *Execution) (end *outcome) {
	defer func() {
		if p := recover(); p != nil {
			end = outcomeOf(ctx, e, nil, panicked(ctx, p))
		}
	}()
	result, err := r.handler(ctx, e)
	return outcomeOf(ctx, e, result, err)
}

// ended settles an execution whose handler has ended; end is nil if it did not return.
func (r *run) ended(ctx context.Context, e *Execution, began time.Time, end *outcome) {
	took, lost := time.Since(began), errors.Is(context.Cause(ctx), ErrLeaseLost)
	if next := r.line.leave(); next != nil {
		r.begin(next)
	}
	r.slots.handled()
	r.handlers.Done()

	if end == nil {
		Logger(ctx).Error("handler did not return")
		end = outcomeOf(ctx, e, nil, errNotReturned)
	}
	if lost {
		r.metrics().leaseLost(e)
	}
	if lost && !end.succeeded() {
		Logger(ctx).Warn("execution abandoned", "error", end.text)
		r.metrics().endedOne(e, took, "abandoned")
		return
	}
	r.metrics().endedOne(e, took, end.name)
	if end.item.GetFailed() != nil && !r.worker.config.QuietFailures {
		first, _, _ := strings.Cut(end.text, "\n")
		Logger(ctx).Warn("attempt failed", "error", first, "non_retryable", end.item.GetFailed().GetNonRetryable())
	}
	if !end.succeeded() {
		r.tellProgress(e)
	}
	r.settle(end.item)
}

// outcome is how an attempt ended. It has nothing of the handler's but text and bytes.
type outcome struct {
	// name is what metrics call it, text that of the handler's error.
	name, text string
	item       *carillonv1.CompleteItem
}

func (o *outcome) succeeded() bool { return o.item.GetSucceeded() != nil }

// outcomeOf reads how e's attempt ended from what its handler returned. It calls the error's methods, which may panic.
func outcomeOf(ctx context.Context, e *Execution, result []byte, err error) *outcome {
	end := &outcome{name: "succeeded", item: &carillonv1.CompleteItem{ExecutionId: e.id, LeaseToken: e.token}}
	if err == nil && len(result) > MaxResult {
		end.name, end.text = "failed", fmt.Sprintf("result of %d bytes refused: %d are the most", len(result), MaxResult)
		end.item.Outcome = failure(&carillonv1.Failed{Error: end.text})
		return end
	}
	if err == nil {
		end.item.Outcome = &carillonv1.CompleteItem_Succeeded{Succeeded: &carillonv1.Succeeded{Result: result}}
		return end
	}
	var (
		snooze *snoozed
		after  *retryAfter
		final  *nonRetryable
		back   *released
	)
	end.text = errorText(err)
	switch {
	case errors.As(err, &snooze):
		end.name, end.item.Outcome = "snoozed", &carillonv1.CompleteItem_Snoozed{Snoozed: snooze.message()}
	case errors.As(err, &final):
		end.name, end.item.Outcome = "failed_final", failure(&carillonv1.Failed{Error: end.text, NonRetryable: true})
	case errors.Is(context.Cause(ctx), ErrShutdown), errors.As(err, &back):
		end.name, end.item.Outcome = "released", &carillonv1.CompleteItem_Released{Released: &carillonv1.Released{}}
	default:
		failed := &carillonv1.Failed{Error: end.text}
		if errors.As(err, &after) {
			failed.RetryAfter = durationpb.New(max(0, min(after.delay, 7*24*time.Hour)))
		}
		end.name, end.item.Outcome = "failed", failure(failed)
	}
	return end
}

func failure(f *carillonv1.Failed) *carillonv1.CompleteItem_Failed {
	return &carillonv1.CompleteItem_Failed{Failed: f}
}

// errorText is err as the server takes it: UTF-8, without NUL, not too long.
func errorText(err error) string {
	text := strings.ReplaceAll(err.Error(), "\x00", "\uFFFD")
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) > maxErrorBytes {
		// A rune cut in two goes whole.
		text = strings.ToValidUTF8(text[:maxErrorBytes], "")
	}
	return text
}

// release gives leases back that were never started.
func (r *run) release(leases []*carillonv1.Lease) {
	for _, lease := range leases {
		item := &carillonv1.CompleteItem{
			ExecutionId: lease.GetExecutionId(), LeaseToken: lease.GetLeaseToken(),
			Outcome: &carillonv1.CompleteItem_Released{Released: &carillonv1.Released{}},
		}
		r.executions.Go(func() { r.settle(item) })
	}
}

// stop sees a run to its end, see Worker.Run.
func (r *run) stop() {
	for _, d := range r.line.clear() {
		r.giveBack(d)
	}
	grace := time.AfterFunc(max(0, r.worker.config.Grace), func() { r.endHandling(ErrShutdown) })
	r.background.Go(r.hurry)
	r.handlers.Wait()
	r.background.Go(r.drain)
	r.executions.Wait()
	grace.Stop()
	r.endWork()
	r.completions.close()
	r.background.Wait()
}

// drain ends the work, with what is not settled yet, when the grace is over and completions were tried for drainTimeout.
func (r *run) drain() {
	if sleep(r.work, drainTimeout) {
		<-r.handling.Done()
		r.endWork()
	}
}

// hurry ends the grace when it is told to.
func (r *run) hurry() {
	select {
	case <-r.worker.config.Hurry:
		r.endHandling(ErrShutdown)
	case <-r.work.Done():
	}
}
