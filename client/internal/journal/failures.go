package journal

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The error of a step without a policy is not recorded at once, because the job's next attempt must call the function again if the handler
// returns it. It is recorded before any call that may be a reaction to it, together with its place among the outcomes.
//
// After any failure, no step or child begins until the steps that were in progress have ended, so that a compensation cannot overtake what
// it undoes. That includes other branches, which may learn of the failure through a channel. Those then continue first, and a call that
// may be a reaction also waits for their steps. Calls that must wait for any of these reasons are withheld, and openGates lets them begin.

// failureState is what an attempt remembers of the failures that the handler has received.
type failureState struct {
	// all has the errors of steps without a policy, and unrecorded those whose writes have not begun.
	all, unrecorded []*stepError
	// writing counts the writes in progress.
	writing int
	// lastOrder and lastTie are those of the latest error.
	lastOrder, lastTie uint32
	// failedTries counts those errors by the name that the handler gave to the step.
	failedTries map[string]int
	// earlierSteps has the steps that were in progress at the latest failure, as long as any of them still is.
	earlierSteps map[*Call]bool
	// deferring has the audiences of all failures since no step was last in progress.
	deferring []audience
	// panicked has the audiences of the functions that have panicked. A panic cannot be replayed.
	panicked []audience
}

// audience is the code that can have seen a failure: the branch that received it, and its parent once it has returned.
type audience struct {
	branch *Branch
	// bystanders has the plain goroutines that were in other calls when a plain goroutine received it.
	bystanders []*goroutine
}

func (c *Call) audience() audience {
	au := audience{branch: c.branch}
	for _, other := range c.attempt.blocked {
		if !c.goroutine.isOwn && !other.goroutine.isOwn && other != c {
			au.bystanders = append(au.bystanders, other.goroutine)
		}
	}
	return au
}

func (c *Call) isIn(au audience) bool {
	for b := c.branch.current(); b != nil; b = b.parent {
		if b.current() == au.branch.current() {
			return !slices.Contains(au.bystanders, c.goroutine)
		}
	}
	return false
}

// withSuffix returns the name of a further entry for a step.
func withSuffix(name, suffix string) string {
	if len(name)+len(suffix) <= maxNameBytes {
		return name + suffix
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s~%x%s", strings.ToValidUTF8(name[:96], ""), sum[:8], suffix)
}

// noteFailure is called with the mutex held when the handler receives the failure of a step or a child.
func (c *Call) noteFailure() {
	a := c.attempt
	a.cancel.hasSeenFailure = true
	a.failures.deferring = append(a.failures.deferring, c.audience())
	a.failures.earlierSteps = map[*Call]bool{}
	for _, other := range slices.Concat(a.blocked, a.suspended) {
		if other.blocksCompensation() && !other.isWithheld {
			a.failures.earlierSteps[other] = true
		}
	}
	if c.own != nil {
		c.own.failedAfter = a.begun
	}
}

// failWith returns the error of a step without a policy when it is its turn among the outcomes.
func (c *Call) failWith(e *stepError) error {
	a, s := c.attempt, &c.attempt.failures
	attempt := c.entry().GetFailures() + 1 // a step that is cancelled between its retries has an entry
	e.name, e.failure.Attempt, e.failure.Policy = c.name, attempt, &carillonv1.StepPolicy{MaxAttempts: attempt}
	c.NoteError(e)
	a.mu.Lock()
	defer a.mu.Unlock()
	order := a.view.lastOrder
	if e.isGuess {
		order = a.order.received
	}
	if order > s.lastOrder {
		s.lastOrder, s.lastTie = order, 0
	}
	s.lastTie++
	e.order, e.tie, c.unrecorded = s.lastOrder, s.lastTie, e
	s.all = append(s.all, e)
	if err := c.awaitOutcome(); err != nil {
		return err
	}
	if a.isDraining || a.isClosed || a.halt() != nil {
		return e
	}
	c.noteFailure()
	s.failedTries[c.step]++
	e.audience = c.audience()
	s.unrecorded = append(s.unrecorded, e)
	if e.isGuess {
		a.guesses.errors = append(a.guesses.errors, e)
	}
	return e
}

// isGated reports whether a call without an entry must wait for openGates.
func (c *Call) isGated() bool {
	a := c.attempt
	awaitsSteps := c.isDeferred || !c.isWait && len(a.failures.earlierSteps) > 0
	return awaitsSteps || len(a.guesses.errors) > 0 || a.failures.writing > 0 || len(c.dueErrors()) > 0 || c.mayBeCancelledByReplay() ||
		len(c.suspects()) > 0
}

// dueErrors returns the unrecorded errors that the call may be a reaction to.
func (c *Call) dueErrors() []*stepError {
	return slices.DeleteFunc(slices.Clone(c.follows), func(e *stepError) bool { return !slices.Contains(c.attempt.failures.unrecorded, e) })
}

// mayBeCancelledByReplay reports whether a recorded failure is still to come. It may have cancelled the call, as in an errgroup.
func (c *Call) mayBeCancelledByReplay() bool {
	a := c.attempt
	return !c.hasAwaitedReplay && slices.ContainsFunc(a.view.failed, func(r *record) bool { return !r.wasReleased })
}

// openGates is called when no outcome is left to release. It reports whether the attempt must do nothing else for now.
func (a *Attempt) openGates() bool {
	gated := slices.DeleteFunc(slices.Clone(a.blocked), func(c *Call) bool { return c.phase != awaitingOutcome || !c.isWithheld })
	if a.settleGuesses(gated) {
		return true
	}
	for _, c := range gated {
		a.recordErrors(c.dueErrors())
	}
	if a.failures.writing > 0 || a.halt() != nil {
		return true
	}
	steps := slices.DeleteFunc(slices.Concat(a.blocked, a.suspended), func(c *Call) bool { return !c.blocksCompensation() })
	if !slices.ContainsFunc(steps, func(c *Call) bool { return a.failures.earlierSteps[c] }) {
		a.failures.earlierSteps = nil
	}
	if len(steps) == 0 {
		a.failures.deferring = nil
		for _, c := range gated {
			c.isDeferred = false
		}
	}
	for _, c := range gated {
		c.hasAwaitedReplay = true
		if !c.mustNotBegin() && !c.isGated() {
			a.decide(c, nil)
		}
	}
	return len(a.ready) > 0
}

// blocksCompensation reports whether the call is a step that may still have an effect.
func (c *Call) blocksCompensation() bool {
	return c.kind == carillonv1.JournalKind_JOURNAL_KIND_RUN && !c.isDeferred && !c.hasNestedCall && !c.isHeld() && !c.isParked()
}

// recordErrors begins the writes of some unrecorded errors.
func (a *Attempt) recordErrors(errs []*stepError) {
	for _, e := range errs {
		a.failures.unrecorded = slices.DeleteFunc(slices.Clone(a.failures.unrecorded), func(other *stepError) bool { return other == e })
		item, err := e.seal()
		if err != nil {
			a.fail(err, true)
			return
		}
		a.writeAside(item)
	}
}

// writeAside begins a write that no call is waiting for.
func (a *Attempt) writeAside(item *carillonv1.RecordJournalItem) {
	item.RecordsFailures = true
	a.failures.writing++
	a.beginTask()
	go func() {
		result, isPermanent, err := a.scope.Record(item)
		a.mu.Lock()
		defer a.mu.Unlock()
		defer a.endTask()
		a.failures.writing--
		if err != nil {
			a.fail(fmt.Errorf("durable step %q: %w", item.Name, err), isPermanent)
		} else {
			a.view.add(result.GetEntry())
			a.view.update(result.GetStatus())
			a.view.hasChanged = true
		}
		a.advance()
	}()
}

// recordCaughtErrors is called when the handler has succeeded or is suspended, so that a replay does not call their functions again.
func (a *Attempt) recordCaughtErrors() {
	for _, e := range a.failures.unrecorded {
		if item, err := e.seal(); err == nil { // no call has depended on it, so one that cannot be recorded may be repeated
			a.writeAside(item)
		}
	}
	a.failures.unrecorded = nil
}
