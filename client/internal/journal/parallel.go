package journal

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
)

var errGoexit = errors.New("a parallel branch called runtime.Goexit")

// fork is a branch with its function, and after runForks with how that ended.
type fork struct {
	ctx    context.Context
	branch *Branch
	run    func(context.Context) error
	// onEnd, if set, is called on the branch's goroutine when run has returned or panicked.
	onEnd         func()
	err, panicked error
}

// Parallel is durable.Parallel.
func (c *Call) Parallel(branches []func(context.Context) error) error {
	forks := make([]*fork, len(branches))
	for i, run := range branches {
		forks[i] = &fork{ctx: c.ctx, branch: &Branch{parent: c.branch}, run: run}
	}
	c.runForks(forks)
	var errs []error
	for _, f := range forks {
		if err := c.join(f); err != nil {
			errs = append(errs, err)
		}
	}
	c.repanic(forks)
	halted := c.lockAndHalted()
	if halted != nil {
		errs = slices.DeleteFunc(errs, isRecorded) // the handler cannot act on them now, and a replay returns them again
	}
	if len(errs) == 0 {
		return halted
	}
	err := errors.Join(errs...)
	if slices.ContainsFunc(errs, func(err error) bool { return !isRecorded(err) }) {
		c.NoteError(err)
	}
	return err
}

// runForks runs each fork in its own goroutine, and waits for all. Each starts when the one before it is idle, as if by an outcome.
func (c *Call) runForks(forks []*fork) {
	if len(forks) == 0 {
		return
	}
	a := c.attempt
	var goroutines sync.WaitGroup
	a.mu.Lock()
	left := len(forks)
	for i, f := range forks {
		ctx := context.WithValue(f.ctx, branchKey{attempt: a}, f.branch)
		g := &goroutine{isOwn: true, branch: f.branch}
		start := &Call{attempt: a, goroutine: g, resumed: make(chan error, 1)}
		a.decide(start, nil)
		goroutines.Go(func() {
			id := goroutineID()
			<-start.resumed
			a.mu.Lock()
			a.goroutines.byID[id] = g
			a.goroutines.noteAwake()
			a.mu.Unlock()
			defer func() {
				a.mu.Lock()
				defer a.mu.Unlock()
				delete(a.goroutines.byID, id)
				a.goroutines.deactivate(g)
				left--
				if left == 0 {
					a.goroutines.activate(c.goroutine)
				}
				a.advance()
			}()
			f.call(ctx, i)
		})
	}
	a.goroutines.deactivate(c.goroutine)
	a.advance()
	a.mu.Unlock()
	goroutines.Wait()
}

func (f *fork) call(ctx context.Context, index int) {
	defer func() {
		p := recover()
		if err, ok := p.(error); ok && errors.Is(err, ErrSuspended) {
			f.err = err
		} else if p != nil {
			f.panicked = errorinfo.OfPanic(fmt.Errorf("parallel branch %d panicked: %v\n%s", index, p, debug.Stack()), p)
		}
		if f.onEnd != nil {
			f.onEnd()
		}
	}()
	f.err = errGoexit
	f.err = f.run(ctx)
}

// join ends a branch, and passes its suspension on to the call's own. It returns the branch's error, other than a suspension.
func (c *Call) join(f *fork) error {
	a, b := c.attempt, f.branch
	a.mu.Lock()
	b.joined = c.branch.current()
	isSuspended := b.isSuspended
	b.joined.isSuspended = b.joined.isSuspended || isSuspended
	a.mu.Unlock()
	if isSuspended || errors.Is(f.err, ErrSuspended) {
		return a.overriding(b, f.err)
	}
	return f.err
}

// repanic panics if any of the forks did.
func (c *Call) repanic(forks []*fork) {
	panics := make([]error, len(forks))
	for i, f := range forks {
		panics[i] = f.panicked
	}
	if err := errors.Join(panics...); err != nil {
		c.NoteError(err)
		panic(err)
	}
}
