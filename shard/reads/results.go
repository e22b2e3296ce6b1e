package reads

import (
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// HasEnded reports whether e is in a final state. e may be nil.
func HasEnded(e *storagev1.Execution) bool {
	return e.GetState() >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
}

// AwaitedJob says which job a wait is for.
type AwaitedJob struct {
	Job keys.JobRef
	// Incarnation is 0 for the job that has the id when the wait begins.
	Incarnation uint64
	// FollowsReplacements continues the wait with the job that a debounce has put in this one's place.
	FollowsReplacements bool
}

// WaitJob returns the execution of a one-shot job once it has ended, or when the wait does. It returns nil if the job is paused.
// If the job is deleted and its id reused during the wait, it returns the execution of the job that the wait began with.
func WaitJob(ctx context.Context, log *eventlog.Reader, awaited AwaitedJob, wait eventlog.Wait) (e *storagev1.Execution, err error) {
	deadline := time.Now().Add(wait.Timeout)
	for {
		var last keys.Identity
		err = log.Await(ctx, eventlog.Subject{Job: awaited.Job}, wait, func(r rows.Reader) (done bool, err error) {
			e, err = findOneShot(r, awaited.Job, awaited.Incarnation, &last)
			query.ReadCancellation(r, e)
			query.ReadNextRetry(r, e)
			return HasEnded(e), err
		})
		if err != nil || !awaited.FollowsReplacements || !HasEnded(e) || e.ReplacedBy == "" {
			return e, err
		}
		// The id of a debounced job contains its incarnation, so it needs no check.
		awaited.Job.JobID, awaited.Incarnation = e.ReplacedBy, 0
		wait.Timeout = max(0, time.Until(deadline))
	}
}

func idReused(job keys.JobRef) error {
	return refuse(result.NotFound, "job %q in tenant %q was removed, and another job now has its id", job.JobID, job.Tenant)
}

// findOneShot is one read of WaitJob. last is the identity of the execution at the previous read, or zero before the first.
func findOneShot(r rows.Reader, job keys.JobRef, incarnation uint64, last *keys.Identity) (*storagev1.Execution, error) {
	found, ok := query.FindOneShot(r, job.Tenant, job.JobID)
	switch {
	case last.Incarnation != 0 && found.ID.Incarnation != last.Incarnation:
		if e, _, ok := query.Find(r, last.String()); ok {
			return e, nil
		}
		return nil, refuse(result.NotFound, "job %q in tenant %q was deleted during the wait", job.JobID, job.Tenant)
	case !ok, found.Deleted && found.Execution == nil:
		return nil, noJob(job)
	case incarnation != 0 && found.ID.Incarnation != incarnation:
		return nil, idReused(job)
	case found.Recurring:
		return nil, refuse(result.FailedPrecondition, "job %q is recurring, so it has no single result; wait for one of its executions instead", job.JobID)
	case found.Execution == nil:
		return nil, refuse(result.NotFound, "job %q in tenant %q has finished, and its result is no longer stored", job.JobID, job.Tenant)
	}
	if *last = found.ID; found.Paused {
		return nil, nil
	}
	return found.Execution, nil
}

// WaitExecution returns an execution once it has ended, or when the wait does.
func WaitExecution(ctx context.Context, log *eventlog.Reader, id keys.Identity, wait eventlog.Wait) (e *storagev1.Execution, err error) {
	err = log.Await(ctx, eventlog.Subject{Job: jobOf(id), Execution: id}, wait, func(r rows.Reader) (done bool, err error) {
		e, err = findAwaitedExecution(r, id)
		query.ReadCancellation(r, e)
		query.ReadNextRetry(r, e)
		return HasEnded(e), err
	})
	return e, err
}

// findAwaitedExecution is query.Find, except that it also returns the execution of a paused one-shot job, which will exist again.
func findAwaitedExecution(r rows.Reader, id keys.Identity) (*storagev1.Execution, error) {
	if e, _, ok := query.Find(r, id.String()); ok {
		return e, nil
	}
	if job, _ := query.FindOneShot(r, id.Tenant, id.JobID); job.Paused && job.ID == id {
		return job.Execution, nil
	}
	return nil, noExecution(r, id)
}
