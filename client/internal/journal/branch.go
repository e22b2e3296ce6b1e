package journal

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
)

// Branch is code that is suspended as a whole: the handler, or a function of durable.Parallel or durable.Race.
type Branch struct {
	isSuspended bool
	// failures are the errors of its functions, and override is one that takes precedence over the suspension.
	failures []error
	override error
	// joined is set when the branch has ended, and takes over the calls of goroutines that it has left running.
	joined *Branch
	// parent is nil for the handler.
	parent *Branch
	// isRacing is set for a branch of a race, and isLoser once another has won.
	isRacing, isLoser bool
	// lostAt is the order of the race's entry, if an earlier attempt has recorded another winner.
	lostAt uint32
}

type branchKey struct{ attempt *Attempt }

func (b *Branch) current() *Branch {
	for b.joined != nil {
		b = b.joined
	}
	return b
}

// overriding returns the error that takes precedence over the suspension, if any, given what the branch has returned. Only a
// function's error does, because another may come from acting on the zero value of a suspended call.
func (a *Attempt) overriding(b *Branch, returned error) error {
	found := a.functionErrorIn(b, returned)
	if found != nil && !errors.Is(returned, ErrSuspended) {
		found = returned
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	b.override = cmp.Or(found, b.override)
	return b.override
}

// functionErrorIn returns the unrecorded error of one of the branch's functions that err wraps, or nil.
func (a *Attempt) functionErrorIn(b *Branch, err error) error {
	a.mu.Lock()
	failures := b.failures
	a.mu.Unlock() // the methods of an error may panic
	if i := slices.IndexFunc(failures, func(failure error) bool { return !isRecorded(failure) && wraps(err, failure) }); i >= 0 {
		return failures[i]
	}
	return nil
}

// wraps is like errors.Is, but also recognizes an error that was formatted with %v at the end of another.
func wraps(err, target error) bool {
	return err != nil && (errors.Is(err, target) || strings.HasSuffix(" "+err.Error(), " "+target.Error()))
}

// NoteError remembers the error of the call's function, so that a suspension cannot hide it.
func (c *Call) NoteError(err error) {
	if err == nil || wraps(err, ErrSuspended) {
		return
	}
	isCancelledByHandler := c.ctx.Err() != nil && wraps(err, context.Canceled) && c.attempt.scope.Interrupted() == nil
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	b := c.branch.current()
	if b.isSuspended {
		if isCancelledByHandler {
			return
		}
		b.override = cmp.Or(b.override, err)
	}
	b.failures = append(b.failures, err)
}

// halted returns why the call's branch cannot begin anything, or nil.
func (c *Call) halted() error {
	switch err := c.attempt.halt(); {
	case err != nil:
		return err
	case c.branch.hasLost():
		return errLostRace
	case c.branch.current().isSuspended:
		return ErrSuspended
	}
	return nil
}

func (c *Call) lockAndHalted() error {
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	return c.halted()
}
