package journal

import (
	"context"
	"errors"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	lateGoroutineWarning = "a goroutine could not begin a durable call, because another one was suspended: " +
		"use durable.Parallel or durable.Race for branches that wait"
	lateBranchWarning = "a branch went on after another was suspended: if they share a lock or a semaphore, the suspension has " +
		"released it too early; to limit a fan-out, start fewer branches that each take the next item"
	deadlineAdvice = "the deadline of a context cannot end a wait that is suspended: " +
		"give Wait, WaitAny or First a timeout, or use durable.Race with durable.Sleep"
)

// deadlineUse is what the deadline of a call's context appears to be for.
type deadlineUse int

const (
	// forSeveralCalls includes having no deadline.
	forSeveralCalls deadlineUse = iota
	// forFirstCall may be for the whole handler.
	forFirstCall
	forThisCall
)

// mistakes remembers what it takes to recognize code that a replay cannot repeat.
type mistakes struct {
	// deadlines has those of the contexts of earlier calls, with the zero time for none.
	deadlines map[time.Time]bool
}

func (m *mistakes) noteDeadline(ctx context.Context, lease Lease) deadlineUse {
	deadline, ok := ctx.Deadline()
	isFirst, isKnown := m.deadlines == nil, m.deadlines[deadline]
	if isFirst {
		m.deadlines = map[time.Time]bool{}
	}
	m.deadlines[deadline] = true
	switch {
	case !ok, isKnown, deadline.Equal(lease.Deadline):
		return forSeveralCalls
	case isFirst:
		return forFirstCall
	}
	return forThisCall
}

// checkDeadline returns an error if the call is about to be suspended without a limit, although its context was made to limit it.
func (c *Call) checkDeadline() error {
	if !c.isWait || c.own != nil && (c.kind == carillonv1.JournalKind_JOURNAL_KIND_SLEEP || c.own.entry.GetDeadline() != nil) {
		return nil
	}
	switch c.deadline {
	case forThisCall:
		return errors.New(deadlineAdvice)
	case forFirstCall:
		c.Warn(deadlineAdvice)
	}
	return nil
}

// Warn logs a likely mistake in the use of the call.
func (c *Call) Warn(message string) { c.attempt.scope.Warn(message, c.name) }
