package durable

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
)

// Parallel runs each branch in its own goroutine, and returns when all have returned. A branch
// that must wait or that fails does not stop the others. Each must use the context that it is
// given, and may call Parallel itself.
//
// Parallel returns the joined errors of the branches that failed, or else [ErrSuspended] if one
// is waiting. An error beside a waiting branch always fails the attempt, so handle an expected
// error inside its branch. If a branch panics, Parallel panics after the others have returned.
func Parallel(ctx context.Context, branches ...func(context.Context) error) error {
	call, err := journal.Begin(ctx)
	if err != nil {
		return err
	}
	defer call.End()
	forks := make([]*journal.Branch, len(branches))
	errs, panics := make([]error, len(branches)), make([]error, len(branches))
	var running sync.WaitGroup
	for i, branch := range branches {
		ctx, fork := call.Fork(ctx)
		forks[i], errs[i] = fork, errGoexit
		running.Go(func() {
			defer func() {
				p := recover()
				if err, ok := p.(error); ok && errors.Is(err, ErrSuspended) {
					errs[i] = err
				} else if p != nil {
					panics[i] = fmt.Errorf("parallel branch %d panicked: %v\n%s", i, p, debug.Stack())
				}
			}()
			errs[i] = branch(ctx)
		})
	}
	running.Wait()
	for i, fork := range forks {
		errs[i] = call.Join(fork, errs[i])
	}
	if err := errors.Join(panics...); err != nil {
		call.NoteError(ctx, err)
		panic(err)
	}
	if err := errors.Join(errs...); err != nil {
		call.NoteError(ctx, err)
		return err
	}
	return call.Halted()
}

var errGoexit = errors.New("a parallel branch called runtime.Goexit")
