package eventlog

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	"github.com/carillon-scheduler/carillon/shard"
)

// rereadDelay is the pause before a waiter reads its state again after finding the shard unavailable.
const rereadDelay = 250 * time.Millisecond

// Subject selects the events that wake a call of Await: those that change a job or end one of its executions.
type Subject struct {
	Job keys.JobRef
	// Execution, unless it is zero, is the only execution whose end matters.
	Execution keys.Identity
}

// includes reports whether the end of one of the job's executions matters. That of a workflow step matters only if it is named.
func (s Subject) includes(id keys.Identity) bool {
	return s.Execution == id || s.Execution == keys.Identity{} && !id.IsStep()
}

// Wait limits a call of Await.
type Wait struct {
	Timeout time.Duration
	// Closing Stop ends the wait with ErrStopped.
	Stop <-chan struct{}
	// Stale allows stale reads, so that the wait continues without a quorum.
	Stale bool
}

// Await calls check with the rows of a job's shard until it is done or fails: at the start, after events of the subject, and a last
// time at the timeout, which is not an error. It follows the job through splits.
func (r *Reader) Await(ctx context.Context, subject Subject, wait Wait, check func(rows.Reader) (done bool, err error)) error {
	waiting, cancel := context.WithTimeout(ctx, wait.Timeout)
	defer cancel()
	_, err := shard.WithMap(r.shards, func(m *shard.Map) (bool, error) {
		id := m.ShardOf(subject.Job.Tenant, subject.Job.JobID)
		if wait.Timeout == 0 {
			return shard.Read(ctx, r.shards, id, wait.Stale, check)
		}
		confirmed := uint64(noOffset)
		return false, r.awaitIn(waiting, id, subject, wait, func() (done bool, offset uint64, err error) {
			if ctx.Err() != nil {
				return false, 0, ctx.Err()
			}
			if confirmed != noOffset && !wait.Stale && waiting.Err() == nil && r.isDoneAfter(ctx, id, confirmed, check) {
				return true, 0, nil
			}
			done, err = shard.Read(ctx, r.shards, id, wait.Stale, func(rows rows.Reader) (bool, error) {
				offset = readHead(rows).end
				return check(rows)
			})
			if err == nil {
				confirmed = offset
			}
			return done, offset, err
		})
	})
	return err
}

// isDoneAfter tries to end a wait without a quorum. Rows that are newer than an earlier linearizable read of the same call were
// current at some time during the call, so a result from them is linearizable too.
func (r *Reader) isDoneAfter(ctx context.Context, id uint32, confirmed uint64, check func(rows.Reader) (bool, error)) bool {
	done, err := shard.Read(staleness.Untracked(ctx), r.shards, id, true, func(rows rows.Reader) (bool, error) {
		if readHead(rows).end <= confirmed {
			return false, nil
		}
		return check(rows)
	})
	return done && err == nil
}

// awaitIn is Await within one shard. read also returns the offset of the first event that the rows did not reflect.
func (r *Reader) awaitIn(waiting context.Context, id uint32, subject Subject, wait Wait, read func() (done bool, offset uint64, err error)) error {
	w, err := r.watcher.join(id, subject)
	if err != nil {
		return err
	}
	defer r.watcher.leave(w)
	var failingSince time.Time
	for {
		done, offset, err := read()
		if done || waiting.Err() != nil || shard.IsRetired(err) {
			return err
		}
		if err == nil {
			failingSince = time.Time{}
			err = r.sleepFrom(waiting, w, offset, wait)
		} else {
			failingSince = cmp.Or(failingSince, time.Now())
			if !isUnavailable(err) || time.Since(failingSince) >= jobPolicy.maxOutage {
				return err
			}
			err = w.sleep(waiting, wait, time.After(rereadDelay)) // a leader may be elected soon
		}
		if err != nil {
			return err
		}
	}
}

// sleepFrom is sleep for a waiter that has seen the events before offset.
func (r *Reader) sleepFrom(ctx context.Context, w *waiter, offset uint64, wait Wait) error {
	w.watch.rewind(offset)
	// A stale wait is not forwarded: the leader would wake it again and again while the replica that it reads is behind.
	to := r.watcher.growth.Forwarder
	isForwarded := to != nil && !wait.Stale && to.IsRemote(w.watch.scope)
	if isForwarded {
		stop := w.forward(ctx, to, offset)
		defer stop()
	} else {
		signal(w.watch.grown) // another waiter may have received the report of an entry since offset
	}
	return w.sleep(ctx, wait, nil)
}

// sleep takes turns at polling until w is woken, reread fires or ctx ends. It returns an error if this node cannot continue the wait.
func (w *waiter) sleep(ctx context.Context, wait Wait, reread <-chan time.Time) error {
	for {
		select {
		case <-w.ticks:
			w.watch.pollJobs(ctx)
		case <-w.watch.grown:
			w.watch.pollJobs(ctx)
		case err := <-w.woken:
			if wait.Stale && isUnavailable(err) {
				return nil
			}
			return err
		case <-reread:
			return nil
		case <-ctx.Done():
			return nil
		case <-wait.Stop:
			return ErrStopped
		}
	}
}

func isUnavailable(err error) bool { return errors.As(err, new(*shard.Unavailable)) }
