package journal

import (
	"slices"
	"time"
)

// patience is how long an attempt waits for goroutines that are in ordinary code, or that it cannot see, before it skips a recorded
// outcome or is suspended.
const patience = time.Second

// orderState is how far an attempt has come in releasing outcomes.
type orderState struct {
	// received is the highest order that has been released.
	received uint32
	// skipAt is when to stop waiting for a request of an earlier outcome. It is zero unless the attempt is waiting for one.
	skipAt     time.Time
	hasSkipped bool
}

// advance lets at most one goroutine continue if it can, and otherwise arranges to be called again when one may.
func (a *Attempt) advance() {
	if a.halt() != nil || a.isDraining {
		a.flush()
		return
	}
	if len(a.ready) == 0 && !slices.ContainsFunc(a.blocked, (*Call).needsAttention) {
		a.stopWaiting()
		return
	}
	if isIdle, again := a.goroutines.probe(); !isIdle {
		a.advanceAfter(again)
		return
	}
	if len(a.ready) == 0 && !a.releaseNext() {
		a.wait()
	}
	switch {
	case a.halt() != nil:
		a.flush()
	case len(a.ready) > 0:
		a.resumeNext()
	}
}

func (c *Call) needsAttention() bool { return c.phase == awaitingOutcome || c.phase == awaitingRoom }

// decide sets the result of a call, which its goroutine receives after those that were decided before.
func (a *Attempt) decide(c *Call, result error) {
	c.result = result
	c.enter(awaitingTurn)
	a.ready = append(a.ready, c)
}

func (a *Attempt) resumeNext() {
	c := a.ready[0]
	a.ready = a.ready[1:]
	c.enter(inHandler)
	a.goroutines.waking++
	c.resumed <- c.result
	a.order.skipAt, a.cancel.idleSince = time.Time{}, time.Time{}
	a.stopLingering()
	if len(a.ready) > 0 || len(a.blocked) > 0 {
		a.advanceAfter(0) // the goroutine may never make another call
	}
}

// flush resumes every waiting call at once. Their order no longer matters, because no further call can begin.
func (a *Attempt) flush() {
	for _, c := range slices.Clone(a.blocked) {
		if !c.needsAttention() {
			continue
		}
		_, isFinished := c.order()
		switch err := a.halt(); {
		case isFinished && !a.ending.IsReplay:
			a.decide(c, nil)
		case err != nil:
			a.decide(c, err)
		default:
			c.goroutine.isAbandoned = true
			a.decide(c, errReturned)
		}
	}
	for len(a.ready) > 0 {
		a.resumeNext()
	}
	a.stopWaiting()
}

// releaseNext releases the earliest outcome that has been requested, unless it must first learn that nothing precedes it. It returns
// false if there is no such outcome.
func (a *Attempt) releaseNext() bool {
	next, order, ok := a.earliest()
	before := order + min(next.tie(), 1)
	isRecorded := next == nil || next.unrecorded == nil
	switch {
	case !ok:
		return false
	case next != nil && next.phase == writing, !a.knowsAllBefore(before), isRecorded && a.expectsRequestBefore(before):
	case len(a.suspended) > 0 && (next == nil || slices.Contains(a.suspended, next)):
		a.suspend() // a branch that has been suspended must receive this outcome first, in the next attempt
	case isRecorded && a.view.mustSuspend && a.failures.writing == 0 && !slices.ContainsFunc(a.blocked, (*Call).isBusy):
		a.suspend()
	case isRecorded && a.mustReplay != nil && order > a.view.loadedOrder && a.mustReplay():
		a.ending.IsReplay = true
	default:
		a.release(next, order)
	}
	return true
}

func (c *Call) isRecordingWait() bool { return c.phase == writing && c.isWait }

// earliest returns the call with the earliest known outcome, or nil if that is the interruption.
func (a *Attempt) earliest() (first *Call, lowest uint32, found bool) {
	if a.view.interruption != nil && a.isCancelling() {
		lowest, found = a.view.interruption.GetFinishOrder(), true
	}
	for _, calls := range [][]*Call{a.suspended, a.blocked} {
		for _, c := range calls {
			order, ok := c.order()
			if ok && (!found || order < lowest || order == lowest && c.tie() < first.tie()) && !c.isParked() {
				first, lowest, found = c, order, true
			}
		}
	}
	return first, lowest, found
}

// knowsAllBefore reports whether the attempt knows every requested outcome that precedes the given order. Otherwise it makes sure that
// a response is on its way.
func (a *Attempt) knowsAllBefore(order uint32) bool {
	mustPoll := false
	for _, calls := range [][]*Call{a.suspended, a.blocked} {
		for _, c := range calls {
			if c.phase == running || c.phase == awaitingRoom || c.isRetrying() || c.isWithheld || c.isParked() {
				continue // only a later write can finish these
			}
			if _, ok := c.order(); ok {
				continue
			}
			for _, r := range c.needs {
				if a.view.isKnownBefore(r, order) {
					continue
				}
				if c.phase == writing {
					return false
				}
				mustPoll = true
			}
		}
	}
	if mustPoll {
		a.poll(0)
	}
	return !mustPoll
}

// expectsRequestBefore reports whether a goroutine may still request a recorded outcome that precedes the given order. If none does
// in time, the handler's code has changed, and the outcome is skipped.
func (a *Attempt) expectsRequestBefore(order uint32) bool {
	if !a.view.hasUnrequestedBefore(order) && !a.lacksInterruptedCall(order) {
		return false
	}
	o, t := &a.order, &a.goroutines
	if o.skipAt.IsZero() {
		o.skipAt = time.Now()
		if !o.hasSkipped && (t.hasForeign || len(t.stalled) > 0) {
			o.skipAt = o.skipAt.Add(patience)
		}
		t.expectUnseen()
		a.advanceAfter(0)
		return true
	}
	if left := time.Until(o.skipAt); left > 0 {
		a.advanceAfter(left)
		return true
	}
	o.hasSkipped = true
	a.view.skipBefore(order)
	return false
}

// release gives a call its outcome, or with nil releases the interruption.
func (a *Attempt) release(c *Call, order uint32) {
	a.order.received = max(a.order.received, order)
	if order > a.lease.ReceivedOrder {
		a.scope.EndReplay()
	}
	if c == nil {
		a.releaseInterruption()
		return
	}
	for _, r := range c.needs {
		r.wasReleased = true
	}
	if slices.Contains(a.guesses.suspects, c.own) {
		a.confirmGuesses()
	}
	a.decide(c, nil)
}
