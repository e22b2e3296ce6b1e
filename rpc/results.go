package rpc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

const (
	defaultResultWait = 30 * time.Second
	// rereadDelay is the pause before a waiter reads its state again after finding the shard unavailable.
	rereadDelay = 250 * time.Millisecond
)

var errStopping = &shard.Unavailable{Reason: "the node is shutting down", RetryAfter: movedRetryAfter}

// resultService implements the calls that read the shards' event logs: WaitJob, ListFailures and GetExecution with a wait.
type resultService struct {
	shards  shardReader
	clock   timeSource
	waiters *waiters
	// stopping is closed when the node begins to shut down. It may be nil.
	stopping <-chan struct{}
}

func newResultService(shards shardReader, clock timeSource, stopping <-chan struct{}) *resultService {
	return &resultService{
		shards: shards, clock: clock, stopping: stopping, waiters: &waiters{viewer: shards, watches: map[uint32]*shardWatch{}},
	}
}

// resultMethods lists the methods of resultService.
func (s *server) resultMethods() []*method {
	return []*method{
		unary(s, carillonv1connect.ActivityServiceWaitJobProcedure, maxOtherBytes, s.services.results.waitJob),
		unary(s, carillonv1connect.ActivityServiceListFailuresProcedure, maxOtherBytes, s.services.results.listFailures),
	}
}

// resultWait checks how long a call may wait for a result.
func (v *violations) resultWait(wait *durationpb.Duration, def time.Duration) time.Duration {
	return time.Duration(v.duration("wait", wait, def, 0, maxWait)) * time.Millisecond
}

// releaseMemory returns a validated request's share of the memory budget before a wait. Its known fields are small, and the
// others are dropped.
func releaseMemory(ctx context.Context, req proto.Message) {
	req.ProtoReflect().SetUnknown(nil)
	callOf(ctx).body.release()
}

func (s *resultService) waitJob(ctx context.Context, req *carillonv1.WaitJobRequest) (*carillonv1.WaitJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	wait := v.resultWait(req.Wait, defaultResultWait)
	if err := v.err(); err != nil {
		return nil, err
	}
	releaseMemory(ctx, req)
	job := &awaitedJob{ref: ref}
	found, err := s.await(ctx, awaited{job: ref, find: job.find}, wait)
	if err != nil {
		return nil, err
	}
	return &carillonv1.WaitJobResponse{Finished: hasEnded(found), Execution: found}, nil
}

// awaitedJob follows a one-shot job through the reads of one call.
type awaitedJob struct {
	ref jobRef
	// last is the identity of the job's execution at the previous read. Its incarnation is 0 before the first.
	last fsm.Identity
}

// find returns the job's execution, or nil while the job is paused. If the job has been deleted and its id reused, it returns the
// execution of the job that the wait began with.
func (j *awaitedJob) find(r fsm.Reader) (*storagev1.Execution, error) {
	found, ok := fsm.FindOneShot(r, j.ref.tenant, j.ref.id)
	switch {
	case j.last.Incarnation != 0 && found.ID.Incarnation != j.last.Incarnation:
		if e, _, ok := fsm.Find(r, j.last.String()); ok {
			return e, nil
		}
		return nil, notFound("job %q in tenant %q was deleted during the wait", j.ref.id, j.ref.tenant)
	case !ok, found.Deleted && found.Execution == nil:
		return nil, notFound("no job %q in tenant %q", j.ref.id, j.ref.tenant)
	case found.Recurring:
		return nil, connect.NewError(connect.CodeFailedPrecondition,
			fmt.Errorf("job %q is recurring, so it has no single result; wait for one of its executions instead", j.ref.id))
	case found.Execution == nil:
		return nil, notFound("job %q in tenant %q has finished, and its result is no longer stored", j.ref.id, j.ref.tenant)
	}
	if j.last = found.ID; found.Paused {
		return nil, nil
	}
	return found.Execution, nil
}

// waitExecution returns an execution once it has ended, or when the wait does.
func (s *resultService) waitExecution(ctx context.Context, id fsm.Identity, stale bool, wait time.Duration) (*carillonv1.Execution, error) {
	return s.await(ctx, awaited{
		job: jobRef{tenant: id.Tenant, id: id.JobID}, execution: &id, stale: stale,
		find: func(r fsm.Reader) (*storagev1.Execution, error) { return findAwaitedExecution(r, id) },
	}, wait)
}

// findAwaitedExecution is fsm.Find, except that it also returns the execution of a paused one-shot job, which will exist again.
func findAwaitedExecution(r fsm.Reader, id fsm.Identity) (*storagev1.Execution, error) {
	if e, _, ok := fsm.Find(r, id.String()); ok {
		return e, nil
	}
	if job, _ := fsm.FindOneShot(r, id.Tenant, id.JobID); job.Paused && job.ID == id {
		return job.Execution, nil
	}
	return nil, notFound("no execution %q; rescheduling a one-shot job changes its execution's id, so wait for such a job by its own id",
		id.String())
}

// awaited describes what a call waits for.
type awaited struct {
	job jobRef
	// execution is nil if the call waits for whichever execution the job has.
	execution *fsm.Identity
	stale     bool
	// find reads the execution. It returns nil if there is none yet.
	find func(fsm.Reader) (*storagev1.Execution, error)
}

// await returns what a.find finds, as soon as that has ended or the wait has. It reads the state at the start, at the end, and
// after events that concern it.
func (s *resultService) await(ctx context.Context, a awaited, wait time.Duration) (*carillonv1.Execution, error) {
	if wait == 0 {
		found, _, err := s.read(ctx, a)
		return found, err
	}
	w, err := s.waiters.add(s.shards.ShardOf(a.job.tenant, a.job.id), a.job, a.execution)
	if err != nil {
		return nil, err
	}
	defer s.waiters.remove(w)
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	var failingSince time.Time
	for {
		found, offset, err := s.read(ctx, a)
		if hasEnded(found) || waiting.Err() != nil {
			return found, err
		}
		var reread <-chan time.Time
		if err == nil {
			failingSince = time.Time{}
			w.watch.watchFrom(offset)
		} else {
			if failingSince.IsZero() {
				failingSince = time.Now()
			}
			if !errors.As(err, new(*shard.Unavailable)) || time.Since(failingSince) >= maxWatchOutage {
				return nil, err
			}
			reread = time.After(rereadDelay) // a leader may be elected soon
		}
		if err := s.sleep(waiting, w, reread, a.stale); err != nil {
			return nil, err
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
}

// sleep takes turns at reading the event log until w is woken, reread fires or ctx ends. It returns an error if this node cannot
// continue the wait. A waiter that accepts stale reads continues without a quorum.
func (s *resultService) sleep(ctx context.Context, w *waiter, reread <-chan time.Time, stale bool) error {
	for {
		select {
		case <-w.watch.ticker.C:
			w.watch.read(withoutStaleReads(ctx)) // on behalf of all waiters
		case err := <-w.woken:
			if stale {
				return nil
			}
			return err
		case <-reread:
			return nil
		case <-ctx.Done():
			return nil
		case <-s.stopping:
			return errStopping
		}
	}
}

// read returns the awaited execution, and the offset of the first event that its state does not reflect.
func (s *resultService) read(ctx context.Context, a awaited) (found *carillonv1.Execution, offset uint64, err error) {
	var findErr error
	err = s.shards.View(ctx, s.shards.ShardOf(a.job.tenant, a.job.id), a.stale, func(r fsm.Reader) error {
		var e *storagev1.Execution
		if e, findErr = a.find(r); e != nil {
			found = executionOf(e, fsm.ExecutionID(e), true)
		}
		offset = fsm.ReadMeta(r).EventOffset
		return nil
	})
	if err != nil {
		return nil, 0, err // a failed read finds no rows, so findErr means nothing
	}
	return found, offset, findErr
}

// hasEnded reports whether e is in a final state. e may be nil.
func hasEnded(e *carillonv1.Execution) bool {
	return e.GetState() >= carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
}
