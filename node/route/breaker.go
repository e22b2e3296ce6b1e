package route

import "time"

// breaker is a circuit breaker: it rejects calls to a peer that does not respond. After a cool-down it admits one call as a
// probe, whose result closes it or opens it for longer. It has no goroutine or clock, and its owner provides locking.
type breaker struct {
	// failures counts consecutive failures while the breaker is closed.
	failures int
	// coolDown is how long the breaker stays open, or 0 if it is closed.
	coolDown time.Duration
	// until is when an open breaker admits the next probe.
	until time.Time
	// probing is set while a probe is in flight. No other call is admitted meanwhile.
	probing bool
}

// callResult is what a call reveals about the peer's health.
type callResult int

const (
	// responded means that the peer sent a response, possibly an error.
	responded callResult = iota
	// failed means that no response arrived.
	failed
	// unreachable means that the attempt to connect timed out.
	unreachable
	// undecided means that the caller ended the call, which reveals nothing.
	undecided
)

// open reports whether calls are rejected, and for how much longer.
func (b *breaker) open(now time.Time) (wait time.Duration, open bool) {
	switch {
	case b.coolDown == 0:
		return 0, false
	case b.probing:
		return minCoolDown, true
	}
	wait = b.until.Sub(now)
	return wait, wait > 0
}

// admit reports whether a call may proceed, and otherwise how long to wait. A call admitted after a cool-down is the probe.
func (b *breaker) admit(now time.Time) (probe bool, wait time.Duration, ok bool) {
	if wait, open := b.open(now); open {
		return false, wait, false
	}
	b.probing = b.coolDown > 0
	return b.probing, 0, true
}

// done records the result of an admitted call. While the breaker is open only the probe counts, because the other calls
// started before it opened.
func (b *breaker) done(now time.Time, probe bool, result callResult) {
	if probe {
		b.probing = false
	} else if b.coolDown > 0 {
		return
	}
	switch result {
	case responded:
		*b = breaker{}
	case failed:
		if b.failures++; b.failures >= failuresToTrip || probe {
			b.trip(now)
		}
	case unreachable:
		b.trip(now)
	case undecided:
	}
}

// trip opens the breaker, or doubles the cool-down if it is already open.
func (b *breaker) trip(now time.Time) {
	b.coolDown = min(max(2*b.coolDown, minCoolDown), maxCoolDown)
	b.until = now.Add(b.coolDown)
	b.failures = 0
}
