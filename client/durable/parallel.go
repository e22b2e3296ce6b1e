package durable

import (
	"context"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Parallel runs each branch in its own goroutine, and returns when all have returned. A branch
// that must wait or that fails does not stop the others. Each must use the context that it is
// given, and may call Parallel or [Race] itself. Branches should not wait for each other.
//
// Parallel returns the joined errors of the branches that failed, or else [ErrSuspended] if one
// is waiting. It returns a recorded error, such as a [StepError], only when no branch is waiting,
// so that the handler can compensate. Any other error beside a waiting branch fails the attempt.
// If a branch panics, Parallel panics after the others have returned.
func Parallel(ctx context.Context, branches ...func(context.Context) error) error {
	call, err := journal.Begin(ctx)
	if err != nil {
		return err
	}
	defer call.End()
	return call.Parallel(branches)
}

// Race runs branches as [Parallel] does, and returns the index and the error of the first to
// return. The winner is recorded under name, so it is the same in every replay. If there is none
// yet, Race returns -1 and an error such as [ErrSuspended].
//
// The contexts of the other branches are then cancelled, and their pending waits and later calls
// return an error that matches [context.Canceled]. Race returns when they have returned. A function
// that succeeds nevertheless is recorded, and their children run until the handler ends.
func Race(ctx context.Context, name string, branches ...func(context.Context) error) (winner int, err error) {
	call, err := journal.BeginEntry(ctx, name, carillonv1.JournalKind_JOURNAL_KIND_RUN)
	if err != nil {
		return -1, err
	}
	defer call.End()
	return call.Race(branches)
}
