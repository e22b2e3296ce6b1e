// Package journal runs the durable calls of one attempt. Package durable makes the calls, and the worker of package client provides
// the Scope and reports the Ending.
//
// A call blocks its goroutine until the attempt releases its outcome. Outcomes are released one at a time, in the order in which the
// server finished them, and only when the goroutine that received the previous one is idle again. A replay therefore sees them in the
// same order as the first run. When no outcome is left and nothing else can continue, the attempt lingers, and is then suspended.
//
// An Attempt is safe for concurrent use, and a Call belongs to one goroutine. The attempt's mutex guards all the state in this
// package, and every change to that state is followed by Attempt.advance.
package journal

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var (
	// ErrSuspended is durable.ErrSuspended.
	ErrSuspended = errors.New("the execution is suspended")
	// ErrCancelled is durable.ErrCancelled.
	ErrCancelled = errors.New("the execution was cancelled, and may clean up")

	errReturned = errors.New("durable call after the handler has returned")
)

// ScopeKey is the key of the Scope in a handler's context.
type ScopeKey struct{}

// Scope connects an attempt to its worker. Requests retry transient failures. The methods that do not block are called with the
// attempt's mutex held.
type Scope interface {
	Attempt() *Attempt
	// Interrupted returns why the handler's context has ended, or nil.
	Interrupted() error
	// OnHandlerGoroutine reports whether the caller is the goroutine on which the worker called the handler.
	OnHandlerGoroutine() bool
	// Load returns the entries, and the status as of which they are complete. The status is nil if the server sent none.
	Load() ([]*carillonv1.JournalEntry, *carillonv1.JournalStatus, error)
	// Record adds the lease to item, and returns the stored entry with its value.
	Record(item *carillonv1.RecordJournalItem) (result *carillonv1.RecordJournalResult, isPermanent bool, err error)
	// Await adds the lease to req, and calls AwaitJournal.
	Await(ctx context.Context, req *carillonv1.AwaitJournalRequest) (*carillonv1.AwaitJournalResponse, error)
	// ConfirmLease returns when the lease is current by the worker's clock, or with an error if the attempt is interrupted first.
	ConfirmLease() error
	// Linger returns a context that ends when the attempt must stop lingering, and has a deadline unless it has ended already.
	Linger() (context.Context, context.CancelFunc)
	// FailureOf describes a function's error. It returns nil for an error that is not a failure, such as a snooze.
	FailureOf(err error) *carillonv1.JournalFailure
	// EndReplay reports that the handler has passed what earlier attempts did.
	EndReplay()
	// Warn logs a likely mistake in the handler.
	Warn(message, step string)
}

// Lease is what an attempt needs to know of its lease.
type Lease struct {
	// KeyScope is what the keys of functions derive from.
	KeyScope string
	// ReceivedOrder is that of the latest suspension.
	ReceivedOrder uint32
	// Start is when the attempt began, and Deadline is that of the handler's context, if it has one.
	Start, Deadline time.Time
}

// Ending overrides what a handler returns if it has a failure, a replay or names to await, in that order of precedence.
type Ending struct {
	Failure     error
	IsPermanent bool
	// IsReplay is set if the handler must run again at once, as after Attempt.ForceReplays.
	IsReplay      bool
	Awaits        []string
	AwaitsAll     bool
	ReceivedOrder uint32
}

// Attempt is the state of an attempt's durable calls.
type Attempt struct {
	scope Scope
	lease Lease
	load  sync.Once

	mu         sync.Mutex
	view       view
	goroutines goroutines
	handler    Branch
	// blocked has the calls whose goroutines are not in the handler's own code, oldest first. The results of those in ready have been
	// decided, and those in suspended have returned ErrSuspended.
	blocked, ready, suspended []*Call
	ending                    Ending
	order                     orderState
	cancel                    cancelState
	failures                  failureState
	guesses                   guessState
	waiting                   waitState
	mistakes                  mistakes
	// begun counts the calls that have an entry or may add one.
	begun int
	// mustReplay is nil except in tests.
	mustReplay func() bool
	// tasks counts the calls and polls in progress, and idle is closed when the last of them ends.
	tasks int
	idle  chan struct{}
	// isDraining is set while Wait runs.
	isClosed, isDraining bool
}

// NewAttempt returns an attempt that has made no calls.
func NewAttempt(scope Scope, lease Lease) *Attempt {
	failures := failureState{failedTries: map[string]int{}}
	return &Attempt{scope: scope, lease: lease, view: newView(), goroutines: newGoroutines(), failures: failures}
}

// Close refuses further calls.
func (a *Attempt) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isClosed = true
}

// Wait is called when the handler has returned an error or nil. It abandons the pending waits, waits until the running functions have
// been recorded, and returns how the attempt must end.
func (a *Attempt) Wait(returned error) Ending {
	end := a.drain(func() {
		for _, e := range a.failures.all {
			e.reveal()
		}
		if len(a.guesses.errors) > 0 && a.halt() == nil && a.scope.Interrupted() == nil {
			a.refuteGuesses()
		}
	})
	if end.Failure != nil || end.IsReplay {
		return end
	}
	isSuspended := len(end.Awaits) > 0
	if isSuspended {
		end.Failure = a.overriding(&a.handler, returned)
	}
	switch {
	case end.Failure != nil:
	case isSuspended, returned == nil:
		return a.drain(a.recordCaughtErrors)
	case a.isFinal(returned):
		end.Failure, end.IsPermanent = returned, true
	}
	return end
}

// drain calls first with the mutex held, and returns the ending when no call or write is in progress.
func (a *Attempt) drain(first func()) Ending {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isDraining = true
	first()
	a.advance()
	if idle := a.idle; a.tasks > 0 {
		a.mu.Unlock()
		<-idle
		a.mu.Lock()
	}
	a.isDraining = false
	end := a.ending
	end.Awaits, end.AwaitsAll = awaitsOf(a.suspended)
	end.ReceivedOrder = a.order.received
	return end
}

// isFinal reports whether another attempt could only return the same error: a cancellation after its cleanup, or a recorded error.
func (a *Attempt) isFinal(returned error) bool {
	if errors.Is(returned, ErrCancelled) {
		return a.functionErrorIn(&a.handler, returned) == nil
	}
	_, isStepError := errors.AsType[*stepError](returned)
	a.mu.Lock()
	isAllRecorded := len(a.failures.unrecorded) == 0
	a.mu.Unlock()
	return isStepError && isAllRecorded && isRecorded(returned)
}

// LostChildren returns the positions of the unfinished children that the handler has begun to wait for, or started in the loser of a race.
func (a *Attempt) LostChildren() (positions []uint32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.view.records {
		if r.entry.GetKind() == carillonv1.JournalKind_JOURNAL_KIND_CHILD && !r.isFinished() && (r.isAwaited || r.branch.hasLost()) {
			positions = append(positions, r.entry.GetPosition())
		}
	}
	slices.Sort(positions)
	return positions
}

// HasRecorded reports whether the attempt has added or finished an entry, which gives the execution a fresh set of attempts.
func (a *Attempt) HasRecorded() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.view.hasChanged
}

func (a *Attempt) beginTask() {
	a.tasks++
	if a.tasks == 1 {
		a.idle = make(chan struct{})
	}
}

func (a *Attempt) endTask() {
	a.tasks--
	if a.tasks == 0 {
		close(a.idle)
	}
}

// fail makes the attempt fail. The first failure counts, unless a later one is permanent.
func (a *Attempt) fail(err error, isPermanent bool) {
	if e := &a.ending; e.Failure == nil || isPermanent && !e.IsPermanent {
		e.Failure, e.IsPermanent = err, isPermanent
	}
	a.scope.EndReplay()
}

// halt returns the error of all calls once the end of the attempt is decided, and nil before.
func (a *Attempt) halt() error {
	if a.ending.Failure == nil && a.ending.IsReplay {
		return ErrSuspended
	}
	return a.ending.Failure
}
