package workers

import (
	"context"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// rereadInterval is how long a waiting call trusts that it would have been woken. Another node's report of a change can be lost.
const rereadInterval = time.Second

// awaiter is one call of AwaitJournal.
type awaiter struct {
	service *Service
	req     *carillonv1.AwaitJournalRequest
	holder  holder
	// names are distinct.
	names []string
	// leaderLagMS is by how much the clock of the shard's leader, which decides whether a deadline has passed, is behind this node's.
	leaderLagMS int64
}

// AwaitJournal implements JournalService.
func (s *Service) AwaitJournal(ctx context.Context, req *carillonv1.AwaitJournalRequest) (*carillonv1.AwaitJournalResponse, error) {
	var v validate.Violations
	a := &awaiter{service: s, req: req, holder: s.holder(guard.CallerOf(ctx), &v, "id", req.Id, req.LeaseToken)}
	if len(req.Names) == 0 {
		v.Add("names", "is required: 1 to %d names of entries", limits.MaxAwaitedNames)
	}
	v.JournalNames("names", req.Names, limits.MaxAwaitedNames)
	wait := time.Duration(v.Duration("wait", req.Wait, 0, 0, limits.MaxWait)) * time.Millisecond
	if err := v.Err(); err != nil {
		return nil, err
	}
	a.names = slices.Compact(slices.Sorted(slices.Values(req.Names)))
	found, err := a.await(ctx, wait)
	if err != nil {
		return nil, err
	}
	page := reads.FirstJournalPage(found.Finished)
	if len(page) < len(found.Finished) {
		found.Status.LastOrder = page[len(page)-1].FinishOrder
	}
	return &carillonv1.AwaitJournalResponse{Entries: convert.JournalEntries(page), Status: convert.JournalStatus(found.Status)}, nil
}

// await returns the state of the entries as soon as it has an outcome for the worker, or when the wait is over.
func (a *awaiter) await(ctx context.Context, wait time.Duration) (journals.Awaited, error) {
	if wait == 0 {
		return a.check(ctx, false)
	}
	end := time.Now().Add(wait)
	changed, stop, err := a.service.Journals.Watch(query.JournalWatchIDs(a.holder.id))
	if err != nil {
		return journals.Awaited{}, err
	}
	defer stop()
	for expectsEnd := false; ; {
		found, err := a.check(ctx, expectsEnd)
		switch {
		case err != nil:
			return found, err
		case found.Unknown != "":
			return found, apierror.InvalidField("names", "has %q, which is not in the journal; record it before waiting for it", found.Unknown)
		case len(found.Finished) > 0, found.Status.Cancellation != nil && !a.req.KnowsCancellation, !time.Now().Before(end),
			found.Status.MustSuspend && a.req.WatchesMustSuspend:
			return found, nil
		}
		expectsEnd, err = a.pause(ctx, changed, found.DeadlineMS, min(time.Until(end), rereadInterval))
		if err != nil {
			return found, err
		}
	}
}

// pause waits for a change to the journal or for a deadline, which may be 0, and reports whether one came within the limit.
func (a *awaiter) pause(ctx context.Context, changed <-chan struct{}, deadlineMS int64, limit time.Duration) (bool, error) {
	end := time.Now().Add(limit)
	for time.Now().Before(end) {
		delay := time.Until(end)
		if deadlineMS != 0 {
			// A virtual clock stands still, so the clock is checked again after the delay.
			leftMS := deadlineMS - a.nowMS()
			if leftMS <= 0 {
				return true, nil
			}
			delay = min(delay, time.Duration(leftMS)*time.Millisecond)
		}
		select {
		case <-changed:
			return true, nil
		case <-time.After(delay):
		case <-a.service.Stopping:
			return false, eventlog.ErrStopped
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	return false, nil
}

func (a *awaiter) nowMS() int64 { return a.service.Clock.NowMS() - a.leaderLagMS }

func (a *awaiter) read(ctx context.Context, stale bool) (journals.Awaited, error) {
	return reads.AwaitedEntries(ctx, a.service.Shards, a.holder.id, a.holder.fencing, a.names, a.nowMS(), stale)
}

// check finishes the sleeps and waits that have ended, and returns the current state of the entries. If one is expected to have ended,
// it tries a stale read first, which saves a round trip to the other replicas.
func (a *awaiter) check(ctx context.Context, expectsEnd bool) (journals.Awaited, error) {
	found, err := a.read(ctx, expectsEnd)
	if expectsEnd && (err != nil || found.Finish == nil) {
		found, err = a.read(ctx, false)
	}
	for tries := 0; err == nil && found.Finish != nil; tries++ {
		before := found
		found, err = a.finish(ctx, found.Finish)
		switch {
		case propose.RefusedWith(err, result.Moved) && tries < propose.MaxTries: // other commands have used up the log entry's budget
			found, err = before, nil
		case propose.RefusedWith(err, result.InvalidArgument) && len(before.Finished) > 0: // the next call fails
			return a.read(ctx, false)
		case err == nil && len(reads.FirstJournalPage(found.Finished)) < len(found.Finished):
			return found, nil
		case err == nil && found.Finish != nil && len(found.Finished) == len(before.Finished):
			found.DeadlineMS = a.nowMS() + 1 // the leader's clock has almost reached the deadline
			return found, nil
		}
	}
	return found, err
}

// finish proposes w, and returns the state of the entries after it.
func (a *awaiter) finish(ctx context.Context, w *storagev1.JournalWrite) (journals.Awaited, error) {
	w = w.CloneVT() // the log owns the command
	w.ExecutionId, w.Fencing = a.req.Id, a.holder.fencing
	cmd := call.NewCommand(ctx)
	cmd.JournalWrites = &storagev1.JournalWrites{Items: []*storagev1.JournalWrite{w}}
	proposedMS := a.service.Clock.NowMS()
	items, err := a.service.Shards.ProposeItems(ctx, a.holder.shard, cmd, 1)
	if err != nil {
		return journals.Awaited{}, err
	}
	if r := items[0].Refusal; r != nil {
		return journals.Awaited{}, &shard.Refused{Refusal: r}
	}
	status := items[0].Journal
	a.leaderLagMS = max(proposedMS-status.GetTimeMs(), 0)
	// A replica that has applied the command is as recent as a linearizable read.
	found, err := a.read(ctx, true)
	if err != nil || found.Status.LastOrder < status.GetLastOrder() {
		return a.read(ctx, false)
	}
	return found, nil
}
