package journal

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Step is the function of a durable step.
type Step struct {
	// Policy returns nil for a step without one. Its error counts only if the function must be called.
	Policy func() (*carillonv1.StepPolicy, error)
	Call   func(context.Context) error
	// Encode returns the result of a call that has succeeded.
	Encode func() ([]byte, error)
}

// RecordedError is the cause of an error that every replay returns too.
type RecordedError struct {
	Message string
	// Step is empty unless the error is the failure of a step.
	Step string
}

func (e *RecordedError) Error() string { return e.Message }

func isRecorded(err error) bool {
	return errors.As(err, new(*RecordedError)) || errors.Is(err, ErrCancelled)
}

// Run returns the finished entry of a step, and calls its function as often as that takes.
func (c *Call) Run(step Step) (*carillonv1.JournalEntry, error) {
	entry, err := c.run(step)
	if err == nil || entry != nil || !c.wasCancelledByHandler() {
		return entry, err
	}
	// It counts as a failure, because a replay could otherwise call the function before the handler cancels it again.
	failure := c.attempt.scope.FailureOf(err)
	if failure == nil {
		return nil, c.Fail(err) // the handler must not compensate for a snooze
	}
	return nil, c.failWith(&stepError{failure: failure, description: describeError(err), original: err, isCancellation: true})
}

// wasCancelledByHandler reports whether a step has ended without an outcome only because the handler has cancelled its context.
func (c *Call) wasCancelledByHandler() bool {
	a := c.attempt
	if !errors.Is(c.ctx.Err(), context.Canceled) || a.scope.Interrupted() != nil {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return c.unrecorded == nil && c.halted() == nil && len(a.suspended) == 0 && !errors.Is(c.result, ErrCancelled)
}

func (c *Call) run(step Step) (*carillonv1.JournalEntry, error) {
	policy, err := step.Policy()
	c.lacksPolicy = policy == nil && err == nil
	mustCall, err := c.prepare()
	if err == errMustGuess {
		return nil, c.failWith(newGuess())
	}
	if err != nil {
		return nil, err
	}
	for ; ; mustCall = true {
		if mustCall {
			if err := c.callOnce(step); err != nil {
				return nil, err
			}
		}
		entry, err := c.outcome()
		if entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_FAILED {
			return entry, c.receiveFailure()
		}
		if !isPending(entry) {
			return entry, err
		}
	}
}

// callOnce calls the function and records its outcome. It returns an error only if it has recorded nothing.
func (c *Call) callOnce(step Step) error {
	policy, err := step.Policy()
	if err != nil {
		return c.FailPermanently(err)
	}
	previous := c.entry()
	if policy == nil {
		policy = previous.GetPolicy() // a deployment has removed it
	}
	if c.isStopped(policy) {
		return c.contextError(policy)
	}
	if err := c.reserveRoom(); err != nil {
		return err
	}
	if err := c.attempt.scope.ConfirmLease(); err != nil {
		return c.Fail(err)
	}

	began := time.Now()
	invocation := &Invocation{Call: c}
	timedOut, err := c.invoke(invocation, step, policy)
	runTime := durationpb.New(time.Since(began))
	isStopped := c.isStopped(policy)
	item := &carillonv1.RecordJournalItem{HadRoom: true}
	switch {
	case err == nil:
		result, err := step.Encode()
		if err := cmp.Or(err, invocation.check()); err != nil {
			return c.FailPermanently(err)
		}
		item.Entry = &carillonv1.RecordJournalItem_Run{Run: &carillonv1.JournalRun{Result: result, Policy: policy, RunTime: runTime}}
	case policy == nil && (isStopped || wraps(err, ErrSuspended)):
		c.NoteError(err)
		return err
	case isStopped:
		return c.contextError(policy)
	default:
		failure := c.attempt.scope.FailureOf(err)
		if failure == nil {
			return c.Fail(err) // the handler must not compensate for a snooze
		}
		failure.RunTime = runTime
		if policy == nil {
			return c.failWith(&stepError{failure: failure, description: describeError(err), original: err})
		}
		failure.Attempt, failure.Policy, failure.TimedOut = previous.GetFailures()+1, policy, timedOut
		item.Entry = &carillonv1.RecordJournalItem_Failure{Failure: failure}
	}
	return c.write(item)
}

// isStopped reports whether the call's context has ended. For a step without a policy, a deadline that the handler has set is a failure.
func (c *Call) isStopped(policy *carillonv1.StepPolicy) bool {
	err := c.ctx.Err()
	return err != nil && (policy != nil || errors.Is(err, context.Canceled) || c.attempt.scope.Interrupted() != nil)
}

// contextError returns the error of a call whose context has ended. The handler may act on it only if it has cancelled the context
// itself, in which case Run turns it into a failure of the step.
func (c *Call) contextError(policy *carillonv1.StepPolicy) error {
	err := context.Cause(c.ctx)
	if policy != nil && (c.attempt.scope.Interrupted() != nil || !errors.Is(c.ctx.Err(), context.Canceled)) {
		return c.Fail(err)
	}
	return err
}

// reserveRoom moves the call to the phase running once its outcome is certain to fit into the journal.
func (c *Call) reserveRoom() error {
	a := c.attempt
	a.mu.Lock()
	defer a.mu.Unlock()
	for {
		if err := c.halted(); err != nil {
			return err
		}
		adding := 0
		free := a.view.freeEntries - len(a.failures.unrecorded)
		for _, other := range a.blocked {
			if other.isBusy() && other.own.entry == nil {
				adding++
			}
		}
		var err error
		switch {
		case a.view.freeBytes <= 0:
			err = fmt.Errorf("it was not run, because the journal has reached its limit of %d bytes", maxBytes)
		case c.own.entry != nil || free > adding:
			c.enter(running)
			a.scope.EndReplay()
			a.advance()
			return nil
		case adding == 0:
			err = fmt.Errorf("it was not run, because the journal has reached its limit of %d entries", maxEntries)
		default: // some of the others may fail, or may have been counted by the server already
			c.enter(awaitingRoom)
			if err := c.block(); err != nil {
				return err
			}
			continue
		}
		err = c.named(err)
		a.fail(err, true)
		a.advance()
		return err
	}
}

// invoke calls the function. With a policy, it applies the timeout and treats a panic as an error.
func (c *Call) invoke(invocation *Invocation, step Step, policy *carillonv1.StepPolicy) (timedOut bool, err error) {
	ctx := context.WithValue(c.ctx, runningKey{}, invocation)
	outer := c.goroutine.call
	c.goroutine.call = c
	defer func() { c.goroutine.call = outer }()
	if policy == nil {
		return false, c.invokePlain(ctx, step)
	}
	if policy.Timeout != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, policy.Timeout.AsDuration())
		defer cancel()
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	err = step.Call(ctx)
	deadline, _ := ctx.Deadline() // a function that passes it on may return just before the context expires
	return policy.Timeout != nil && !time.Now().Before(deadline), err
}

// invokePlain calls a function without a policy, whose panic goes on to the handler.
func (c *Call) invokePlain(ctx context.Context, step Step) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	a, hasReturned := c.attempt, false
	defer func() {
		if !hasReturned {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.failures.panicked = append(a.failures.panicked, c.audience())
		}
	}()
	err := step.Call(ctx)
	hasReturned = true
	return err
}

// receiveFailure notes that the handler receives the recorded failure of its step. It returns the error unless a policy has failed.
func (c *Call) receiveFailure() error {
	a, e := c.attempt, c.own.err
	a.mu.Lock()
	defer a.mu.Unlock()
	c.noteFailure()
	if e == nil {
		return nil
	}
	a.failures.failedTries[c.step]++
	if !c.lacksPolicy && !e.isCancellation || e.description == nil {
		return nil
	}
	return e
}

// FailedStep returns the step whose recorded failure is the cause of err, if a requeue may call its function again. It may not if the
// handler has begun anything since it received the failure, because that may have compensated for it.
func (a *Attempt) FailedStep(err error) string {
	cause, ok := errors.AsType[*RecordedError](err)
	if !ok {
		return ""
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	failed := a.view.records[cause.Step]
	if failed == nil || failed.failedAfter != a.begun {
		return ""
	}
	for _, r := range a.view.records {
		if !r.isRequested && r.entry.GetPosition() > failed.entry.GetFinishOrder() {
			return "" // an earlier version of the handler went on
		}
	}
	return cause.Step
}

// Key returns the idempotency key of the call's function. Users store it and all SDKs derive it alike, so it must not change.
func (c *Call) Key() string {
	sum := sha256.Sum256([]byte(c.attempt.lease.KeyScope + "\x00" + c.step))
	return fmt.Sprintf("step:%x", sum[:16])
}
