package journal

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
)

// Branch is code that is suspended as a whole: the handler, or a function of durable.Parallel. Its attempt's mutex guards it.
type Branch struct {
	isSuspended bool
	// failures are the errors of its functions, and override is one that takes precedence over the suspension.
	failures []error
	override error
	// joined is set when the branch has ended, and takes over the calls of goroutines that it has left running.
	joined *Branch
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
	a.mu.Lock()
	failures := b.failures
	a.mu.Unlock() // the methods of an error may panic
	var found error
	if i := slices.IndexFunc(failures, func(failure error) bool { return wraps(returned, failure) }); i >= 0 {
		if found = returned; errors.Is(returned, ErrSuspended) {
			found = failures[i]
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	b.override = cmp.Or(found, b.override)
	return b.override
}

// wraps is like errors.Is, but also recognizes an error that was formatted with %v at the end of another.
func wraps(err, target error) bool {
	return err != nil && (errors.Is(err, target) || strings.HasSuffix(" "+err.Error(), " "+target.Error()))
}

// NoteError remembers the error of a function that was given ctx, so that a suspension cannot hide it.
func (c *Call) NoteError(ctx context.Context, err error) {
	if err == nil || wraps(err, ErrSuspended) {
		return
	}
	isCancelledByHandler := ctx.Err() != nil && wraps(err, context.Canceled) && c.scope.Interrupted() == nil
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

// Fork returns a new branch and its context.
func (c *Call) Fork(ctx context.Context) (context.Context, *Branch) {
	b := &Branch{}
	return context.WithValue(ctx, branchKey{attempt: c.attempt}, b), b
}

// Join ends a branch, and passes its suspension on to the call's own. It returns the branch's error, other than a suspension.
func (c *Call) Join(b *Branch, returned error) error {
	a := c.attempt
	a.mu.Lock()
	b.joined = c.branch.current()
	isSuspended := b.isSuspended
	b.joined.isSuspended = b.joined.isSuspended || isSuspended
	a.mu.Unlock()
	if isSuspended || errors.Is(returned, ErrSuspended) {
		return a.overriding(b, returned)
	}
	return returned
}

// Halted returns the attempt's failure, ErrSuspended if the call's branch is suspended, or nil.
func (c *Call) Halted() error {
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	if c.attempt.ending.Failure == nil && c.branch.current().isSuspended {
		return ErrSuspended
	}
	return c.attempt.ending.Failure
}
