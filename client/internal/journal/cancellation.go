package journal

import (
	"fmt"
	"math"
	"slices"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Once the journal has a cancellation, no call begins and no wait receives an outcome that came after it. These calls are held. When the
// functions in progress have been delivered and only held calls are left, the attempt records their names as the interruption. That is
// released like any outcome, and the named calls return ErrCancelled.
//
// A step that the handler calls after it has seen a failure may be a compensation, so it is not held.

// cancelState is how far an attempt has come in delivering its cancellation.
type cancelState struct {
	hasSeenFailure          bool
	isRecording, isReleased bool
	// idleSince is when only held calls were left, or zero.
	idleSince time.Time
	// owed has the names in the interruption that no call had when it was released. Those calls return ErrCancelled at once.
	owed []string
}

// isCancelling reports whether the journal has a cancellation that the handler has not received.
func (a *Attempt) isCancelling() bool { return a.view.cancellation != nil && !a.cancel.isReleased }

// mustNotBegin reports whether the call may neither add its entry nor call its function until the interruption is released.
func (c *Call) mustNotBegin() bool {
	a := c.attempt
	return a.isCancelling() && (!c.mayCompensate || a.cancel.isRecording || a.view.interruption != nil)
}

func (c *Call) isHeld() bool {
	if !c.mustNotBegin() || c.phase != awaitingOutcome {
		return false
	}
	_, hasOutcome := c.order()
	return !hasOutcome
}

// interruptedName returns the call's name in an interruption. That of a call without an entry is its first unfinished child.
func (c *Call) interruptedName() string {
	if c.own != nil {
		return c.name
	}
	for _, r := range c.needs {
		if !r.isFinished() || r.entry.GetFinishOrder() > c.attempt.view.cancellation.GetPosition() {
			return r.name
		}
	}
	return ""
}

// interrupt records the held calls, which are the only ones left, unless a goroutine may still add one.
func (a *Attempt) interrupt(held []*Call) {
	s := &a.cancel
	if s.isRecording || !a.knowsAllBefore(a.view.cancellation.GetPosition()) || a.expectsRequestBefore(math.MaxUint32) {
		return
	}
	if s.idleSince.IsZero() {
		s.idleSince = time.Now()
	}
	if left := patience - time.Since(s.idleSince); a.mayContinue(held) && left > 0 {
		a.advanceAfter(left)
		return
	}
	interruption := &carillonv1.JournalInterruption{}
	for _, c := range held {
		interruption.Names = append(interruption.Names, c.interruptedName())
	}
	s.isRecording = true
	a.beginTask()
	go a.recordInterruption(interruption)
}

func (a *Attempt) recordInterruption(interruption *carillonv1.JournalInterruption) {
	item := &carillonv1.RecordJournalItem{Entry: &carillonv1.RecordJournalItem_Interruption{Interruption: interruption}}
	result, isPermanent, err := a.scope.Record(item)
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.endTask()
	if err != nil {
		a.fail(fmt.Errorf("record the calls that the cancellation interrupts: %w", err), isPermanent)
	} else {
		a.view.addCancellation(result.GetEntry())
		a.view.update(result.GetStatus())
		a.view.hasChanged = true
	}
	a.advance()
}

// interrupted returns the waiting calls that the interruption names, in its order, and the names that none has.
func (a *Attempt) interrupted() (calls []*Call, missing []string) {
	byName := map[string][]*Call{}
	for _, c := range a.blocked {
		if c.phase == awaitingOutcome {
			name := c.interruptedName()
			byName[name] = append(byName[name], c)
		}
	}
	for _, name := range a.view.interruption.GetInterrupted() {
		if named := byName[name]; len(named) > 0 {
			calls, byName[name] = append(calls, named[0]), named[1:]
		} else {
			missing = append(missing, name)
		}
	}
	return calls, missing
}

// lacksInterruptedCall reports whether order is that of a loaded interruption, one of whose calls has not been made.
func (a *Attempt) lacksInterruptedCall(order uint32) bool {
	if order != a.view.interruption.GetFinishOrder() || order > a.view.loadedOrder || !a.isCancelling() {
		return false
	}
	_, missing := a.interrupted()
	return len(missing) > 0
}

// releaseInterruption ends the calls that it names, and lets the others begin. If one is missing, a deployment may have renamed it, so
// the calls that the journal does not know are interrupted too.
func (a *Attempt) releaseInterruption() {
	calls, missing := a.interrupted()
	a.cancel.isReleased, a.cancel.owed = true, missing
	for _, c := range calls {
		a.decide(c, c.named(ErrCancelled))
	}
	for _, c := range slices.Clone(a.blocked) {
		switch {
		case !c.isWithheld:
		case len(missing) > 0 && !c.mayCompensate:
			a.decide(c, c.named(ErrCancelled))
		default:
			a.decide(c, nil)
		}
	}
	a.advanceAfter(0)
}

// takeOwedCancellation returns ErrCancelled if the call has come too late for the release of an interruption that names it.
func (c *Call) takeOwedCancellation() error {
	s := &c.attempt.cancel
	if len(s.owed) == 0 {
		return nil
	}
	i := slices.Index(s.owed, c.interruptedName())
	if i < 0 {
		return nil
	}
	s.owed = slices.Delete(s.owed, i, i+1)
	c.result = c.named(ErrCancelled)
	return c.result
}
