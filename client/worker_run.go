package client

import (
	"context"
	"errors"
	"log/slog"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
	"github.com/carillon-scheduler/carillon/internal/base/panics"
	"github.com/carillon-scheduler/carillon/internal/base/stopping"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// run is the state of one call of Worker.Run. The caller's goroutine runs the claim
// loop, one background goroutine schedules heartbeats, and each execution gets a
// goroutine that calls the handler and then queues the outcome. stop waits for all of
// them, except for handlers that were abandoned as stuck.
type run struct {
	worker       *Worker
	log          *slog.Logger
	slots        *slots
	runQueue     *runQueue
	activeLeases *activeLeases
	// handler is the worker's handler wrapped in its middleware.
	handler Handler
	// claimFailing is set from when a claim failure is logged until a claim succeeds.
	claimFailing bool
	// denialLogged is when a denied claim was last logged, or zero if one has succeeded since.
	denialLogged time.Time
	claimLoop    claimLoopHealth

	// claiming ends when the worker begins to stop.
	claiming context.Context
	// work is the context of heartbeats and completions. It outlives Run's context, so
	// that they continue during shutdown.
	work    context.Context
	endWork context.CancelFunc
	// handling is the parent of all handler contexts.
	handling    context.Context
	endHandling context.CancelCauseFunc

	reporter  *reporter
	exchanger exchanger
	flushes   *merger[*flush]
	logs      *logSender
	stuck     stuckHandlers
	waits     resultWaits
	// journalWrites batches the durable steps of all handlers.
	journalWrites *merger[*journalWrite]
	// atHome marks the contexts of the calls that go to the worker's home.
	atHome func(context.Context) context.Context
	// These limit the warnings about jobs from a newer version of the application, by handler.
	upgradeWarnings warningThrottle
	// durableWarnings limits the warnings about mistakes in durable handlers.
	durableWarnings warningThrottle
	// handlers counts executions until their handler returns, and executions until
	// their completion is done. background counts all other goroutines.
	handlers, executions, background sync.WaitGroup
}

func newRun(ctx context.Context, w *Worker, stop context.CancelCauseFunc) *run {
	r := &run{worker: w, log: w.config.Logger.With("worker", w.config.Name), activeLeases: newActiveLeases(), claiming: ctx}
	r.slots = newSlots(w.config.Concurrency, w.config.Prefetch, w.config.ClaimBatch)
	r.runQueue = newRunQueue(w.config.Concurrency, r.giveBackOverdue)
	r.handler = wrapped(w.handler, w.config.Middleware)
	r.work, r.endWork = context.WithCancel(context.WithoutCancel(ctx))
	r.handling, r.endHandling = context.WithCancelCause(context.WithValue(stopping.Watch(r.work, ctx), stoppingKey{}, ctx.Done()))
	r.atHome = transport.NewHome()
	r.reporter = newReporter(r.atHome(r.work), w, r.log)
	r.exchanger = exchanger{client: w.client, reporter: r.reporter}
	r.logs = newLogSender(w, r.log)
	r.flushes = newMerger(r.sendFlushes, flushLimits)
	r.journalWrites = newMerger(r.sendJournalWrites, journalLimits)
	r.stuck = stuckHandlers{after: w.config.StuckAfter, limit: w.config.MaxStuck, stopWorker: stop, abandon: make(chan struct{})}
	r.waits = resultWaits{slots: w.config.Concurrency, log: r.log, calls: map[*Execution]int{}}
	return r
}

type stoppingKey struct{}

// Stopping returns a channel that is closed when the context of [Worker.Run] ends and the
// grace period begins. It returns nil unless ctx is or derives from a handler's context.
func Stopping(ctx context.Context) <-chan struct{} {
	stopping, _ := ctx.Value(stoppingKey{}).(<-chan struct{})
	return stopping
}

// start runs or queues the executions returned by a claim.
func (r *run) start(ctx context.Context, claim pendingClaim, claimed *carillonv1.ClaimResponse, isFirstTry bool) {
	leases, granted := claimed.GetLeases(), claim.sent.Add(claimed.GetWaited().AsDuration())
	if ctx.Err() != nil {
		r.release(leases)
		return
	}
	now := time.Now()
	if granted.After(now) { // the server's clock runs faster
		granted = now
	}
	isBusy := claimed.GetSuggestExchange() && claimed.GetWaited() == nil && isFirstTry
	startBy := now.Add(r.slots.take(claim.size, len(leases), isBusy, now.Sub(claim.sent)))
	r.reporter.first.Expect(len(leases)) // short handlers finish together
	mustWake := false
	for _, lease := range leases {
		d := r.deliver(newExecution(lease, granted, now), startBy)
		r.metrics().claimedOne(d.execution)
		mustWake = r.activeLeases.add(d.execution, granted) || mustWake
		r.handlers.Add(1)
		r.executions.Add(1)
		r.metrics().waits(d.execution, 1)
		if r.runQueue.join(d) {
			r.begin(d)
		}
	}
	// The heartbeat loop is woken only now, so that the leases share one request.
	if claimed.GetHeartbeatNow() {
		r.activeLeases.expediteAll(now)
	} else if mustWake {
		r.activeLeases.wake()
	}
}

// deliver creates the context for e's handler.
func (r *run) deliver(e *Execution, startBy time.Time) *delivery {
	ctx, cancel := context.WithCancelCause(r.handling)
	e.cancel, e.client = cancel, r.worker.client
	e.hasProgress = func() { r.activeLeases.scheduleProgress(e, time.Now()) }
	if r.worker.config.CaptureLogs {
		e.log = newCapturedLog(func() { r.logs.enqueue(e) })
		e.log.SetMuted(e.isReplay)
	}
	return &delivery{ctx: context.WithValue(traceOf(ctx, e), scopeKey{}, handlerScope{r, e}), execution: e, startBy: startBy}
}

// begin starts an execution that has a handler slot.
func (r *run) begin(d *delivery) {
	r.metrics().waits(d.execution, -1)
	r.metrics().began(d.execution)
	r.executions.Add(1)
	d.execution.ctx = d.execution.startTimeout(d.ctx)
	go r.execute(d.execution.ctx, d.execution)
}

// giveBackOverdue releases the executions that wait behind long ones, so that other workers can run them.
func (r *run) giveBackOverdue(waiting []*delivery) {
	r.slots.stopPrefetching()
	for _, d := range waiting {
		r.giveBack(d)
	}
}

// giveBack releases an execution whose handler never started. No attempt is counted,
// unless its lease was lost or it was cancelled.
func (r *run) giveBack(d *delivery) {
	r.metrics().waits(d.execution, -1)
	r.slots.skipped()
	r.handlers.Done()
	e := d.execution
	if errors.Is(context.Cause(d.ctx), ErrLeaseLost) {
		r.metrics().leaseLost(e)
		r.dropped(e)
		return
	}
	r.reporter.resend(&completion{item: releaseOf(e.id, e.token), done: func() { r.dropped(e) }}) // it must not wait for an exchange
}

// dropped frees everything that the worker still holds for a finished execution.
func (r *run) dropped(e *Execution) {
	r.activeLeases.remove(e)
	r.slots.settled()
	e.cancel(nil)
	if e.stopTimeout != nil {
		e.stopTimeout()
	}
	r.executions.Done()
}

func (r *run) metrics() *Metrics { return r.worker.config.Metrics }

// errNotReturned fails an attempt whose handler called runtime.Goexit, as t.FailNow
// does.
var errNotReturned = errors.New("the handler ended its goroutine instead of returning")

// execute runs the handler and reports the outcome. Heartbeats continue until both are
// done.
func (r *run) execute(ctx context.Context, e *Execution) {
	var end *outcome
	began, returned := time.Now(), make(chan struct{})
	finish := func(end *outcome) {
		r.ended(ctx, e, began, end)
		r.executions.Done()
	}
	// After an interruption, another goroutine finishes the execution, because the handler may never return.
	stopWatching := context.AfterFunc(ctx, func() {
		if r.stuck.watch(ctx, e, returned, func() { r.giveUp(ctx, e) }) {
			finish(outcomeOf(ctx, e, nil, errAbandoned))
		} else {
			finish(end)
		}
	})
	defer func() { // deferred so that it also runs after runtime.Goexit
		if close(returned); stopWatching() {
			finish(end)
		}
	}()
	if err := r.confirmLease(e, r.claiming.Done()); err != nil {
		end = &outcome{name: "released", text: "not started: " + err.Error(), item: releaseOf(e.id, e.token)}
		return
	}
	end = r.handle(ctx, e)
}

// interruptIfSignalled reports whether err is the failure of a subprocess that the worker's own stop signal has ended. The attempt is
// then interrupted as at the end of the grace period.
func (e *Execution) interruptIfSignalled(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || e.ctx.Err() != nil || !stopping.Ended(e.ctx, exit.ProcessState) {
		return false
	}
	Logger(e.ctx).Info("the signal that stops the worker has also ended a subprocess, so the attempt is interrupted", "error", err)
	e.cancel(ErrShutdown)
	return true
}

// handle calls the handler and converts its return values to an outcome. A panic fails
// the attempt. That includes a panic in the returned error's methods, which happens if
// the error is a nil pointer.
func (r *run) handle(ctx context.Context, e *Execution) (end *outcome) {
	defer func() {
		if p := recover(); p != nil {
			e.closeJournal()
			end = outcomeOf(ctx, e, nil, e.settle(panicked(ctx, p)))
		}
	}()
	result, err := r.handler(ctx, e)
	e.closeJournal()
	if err = e.settle(err); err == nil && len(result) > MaxResult {
		Logger(ctx).Warn("the result was truncated", "bytes", len(result), "limit", MaxResult)
		result = truncateResult(result, e.ContentType)
	}
	e.interruptIfSignalled(err)
	return outcomeOf(ctx, e, result, err)
}

// ended frees the handler slot and reports the attempt's outcome. end is nil if the
// handler did not return.
func (r *run) ended(ctx context.Context, e *Execution, began time.Time, end *outcome) {
	took, lost := time.Since(began), errors.Is(context.Cause(ctx), ErrLeaseLost)
	if next := r.runQueue.leave(); next != nil {
		r.begin(next)
	}
	r.handlers.Done()

	if end == nil {
		Logger(ctx).Error("handler did not return")
		end = outcomeOf(ctx, e, nil, errNotReturned)
	}
	if e.log != nil {
		end.item.Logs = e.log.Close()
	}
	if lost {
		r.metrics().leaseLost(e)
	}
	if (lost || e.wasGivenUp) && !end.succeeded() {
		if lost {
			Logger(ctx).Warn("execution abandoned", "error", end.text)
			end.name = "abandoned"
		}
		r.metrics().endedOne(e, took, end.name)
		r.slots.handled()
		if len(end.item.Logs) == 0 {
			r.dropped(e)
		} else { // the server rejects the outcome, but stores the lines
			r.reporter.report(&completion{item: end.item, done: func() { r.dropped(e) }})
		}
		return
	}
	if end.isOutdated && r.worker.config.WaitForUpgrade > 0 {
		r.waitForUpgrade(ctx, e, end.item.GetFailed())
		mayWait := !e.atMostOnce || end.item.GetFailed().GetUnstarted()
		if e.attempt == 1 && mayWait { // waiting uses no attempts, so a later one suggests that the server applies the failures
			end.name = "released"
		}
	}
	if e.atMostOnce && end.releasesStartedWork() {
		end.name = "failed_final"
	}
	r.metrics().endedOne(e, took, end.name)
	if end.item.GetFailed() != nil && end.name != "released" && !r.worker.config.QuietFailures {
		first, _, _ := strings.Cut(end.text, "\n")
		Logger(ctx).Warn("attempt failed", "error", first, "non_retryable", end.item.GetFailed().GetNonRetryable())
	}
	if !lost && e.hasUnsentProgress() {
		r.slots.handled()
		r.flushProgress(e, end.succeeded())
	} else {
		defer r.slots.handled() // afterwards, so that the claim for this slot finds the outcome
	}
	r.report(ctx, e, end, func() { r.dropped(e) })
}

// report queues an attempt's outcome. done is called when that has been accepted or given up.
func (r *run) report(ctx context.Context, e *Execution, end *outcome, done func()) {
	c := &completion{item: end.item, contentType: e.ContentType, done: done}
	if end.err != nil {
		c.onDead = func() { r.executions.Go(func() { r.notifyOfDeadLetter(ctx, e, end) }) }
	}
	r.reporter.report(c)
}

func (r *run) notifyOfDeadLetter(ctx context.Context, e *Execution, end *outcome) {
	if end.item.GetFailed() == nil {
		Logger(ctx).Warn("the execution has become a dead letter, because it may not start again", "error", end.text)
	}
	if r.worker.config.OnDeadLetter == nil {
		return
	}
	_ = panics.Catch(r.log, func() error { // it logs the panic
		r.worker.config.OnDeadLetter(context.WithoutCancel(ctx), e, end.err)
		return nil
	})
}

// outcome describes how an attempt ended. Apart from err it holds only text and bytes,
// so using it never runs the handler's code.
type outcome struct {
	// name is the outcome label in metrics, and text is the handler's error message.
	name, text string
	item       *carillonv1.CompleteItem
	// isOutdated is set for a failure that a newer worker may not have.
	isOutdated bool
	// err is the handler's error, for WorkerConfig.OnDeadLetter.
	err error
}

func (o *outcome) releasesStartedWork() bool {
	return o.item.GetReleased() != nil && !o.item.GetReleased().GetUnstarted()
}

func (o *outcome) succeeded() bool { return o.item.GetSucceeded() != nil }

// outcomeOf converts a handler's return values to an outcome. It calls the error's
// methods, which may panic.
func outcomeOf(ctx context.Context, e *Execution, result []byte, err error) *outcome {
	end := &outcome{name: "succeeded", item: &carillonv1.CompleteItem{ExecutionId: e.id, LeaseToken: e.token}}
	if err == nil {
		succeeded := &carillonv1.Succeeded{Result: result}
		if calls := e.durableCalls(); calls != nil {
			succeeded.LostChildren = calls.LostChildren()
		}
		end.item.Outcome = &carillonv1.CompleteItem_Succeeded{Succeeded: succeeded}
		return end
	}
	var (
		snooze *snoozed
		final  *nonRetryable
		back   *released
	)
	end.text, end.err = errorText(err), err
	switch {
	case timedOut(ctx, e):
		failed := timeoutFailure(end.text)
		end.name, end.text, end.item.Outcome = "timed_out", failed.Error, failure(failed)
	case e.atMostOnce && errorinfo.IsUnstarted(err) && !errors.As(err, new(*outdated)):
		end.name, end.item = "released", releaseOf(e.id, e.token)
	case errors.As(err, &snooze):
		end.name, end.item.Outcome = "snoozed", &carillonv1.CompleteItem_Snoozed{Snoozed: snooze.message()}
	case errors.As(err, &final):
		failed := &carillonv1.Failed{Error: end.text, NonRetryable: true, FailedStep: e.failedStep(err)}
		end.name, end.item.Outcome = "failed_final", failure(failed)
	case errors.Is(context.Cause(ctx), ErrShutdown), errors.As(err, &back):
		release := &carillonv1.Released{Unstarted: errorinfo.IsUnstarted(err)}
		end.name, end.item.Outcome = "released", &carillonv1.CompleteItem_Released{Released: release}
	default:
		end.name, end.item.Outcome = "failed", failure(&carillonv1.Failed{Error: end.text, RetryAfter: retryDelay(err)})
	}
	if failed := end.item.GetFailed(); failed != nil {
		end.isOutdated = errors.As(err, new(*outdated))
		failed.Unstarted = end.isOutdated && errorinfo.IsUnstarted(err)
		name, location := errorinfo.Describe(err)
		failed.ErrorType, failed.ErrorLocation = cleanText(name), cleanText(location)
	}
	return end
}

func failure(f *carillonv1.Failed) *carillonv1.CompleteItem_Failed {
	return &carillonv1.CompleteItem_Failed{Failed: f}
}

func errorText(err error) string { return cleanText(err.Error()) }

// cleanText returns text in a form that the server accepts: valid UTF-8, without NUL
// bytes and at most maxErrorBytes long.
func cleanText(text string) string {
	text = strings.ReplaceAll(text, "\x00", "\uFFFD")
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) > maxErrorBytes {
		// Drop a rune that the cut has split.
		text = strings.ToValidUTF8(text[:maxErrorBytes], "")
	}
	return text
}

// release returns leases for which no handler was started.
func (r *run) release(leases []*carillonv1.Lease) {
	for _, lease := range leases {
		r.executions.Add(1)
		r.reporter.report(&completion{item: releaseOf(lease.GetExecutionId(), lease.GetLeaseToken()), done: r.executions.Done})
	}
}

// releaseOf returns the report for a lease whose work has not begun.
func releaseOf(id, token string) *carillonv1.CompleteItem {
	unstarted := &carillonv1.CompleteItem_Released{Released: &carillonv1.Released{Unstarted: true}}
	return &carillonv1.CompleteItem{ExecutionId: id, LeaseToken: token, Outcome: unstarted}
}

// stop performs the graceful shutdown described at Worker.Run. The run queue is empty.
func (r *run) stop() {
	grace := time.AfterFunc(max(0, r.worker.config.Grace), func() { r.endHandling(ErrShutdown) })
	r.background.Go(r.hurry)
	r.handlers.Wait()
	r.background.Go(r.drain)
	r.executions.Wait()
	grace.Stop()
	r.endWork()
	r.flushes.Close()
	r.journalWrites.Close()
	r.reporter.close()
	r.background.Wait()
}

// drain cancels r.work, abandoning unsent completions, once drainTimeout has passed
// and the grace period is over.
func (r *run) drain() {
	if sleep(r.work, drainTimeout) {
		<-r.handling.Done()
		r.endWork()
	}
}

// hurry ends the grace period when WorkerConfig.Hurry is closed.
func (r *run) hurry() {
	select {
	case <-r.worker.config.Hurry:
		r.endHandling(ErrShutdown)
	case <-r.work.Done():
	}
}
