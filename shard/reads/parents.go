package reads

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Parent is an execution whose end would cancel descendants in other queues.
type Parent struct {
	ID string
	// Queues are those of all its unfinished descendants.
	Queues []string
}

// ParentSearch selects executions that have unfinished descendants.
type ParentSearch struct {
	// Job has no id if all of the tenant's jobs are searched.
	Job keys.JobRef
	// IsElsewhere selects the queues of descendants, and Selects the executions. A workflow run is the parent of its steps' children too.
	IsElsewhere func(queue string) bool
	Selects     func(rows.Reader, *storagev1.Execution) bool
}

// CheckParents calls check for each parent that q selects, one at a time, and returns the first error.
func CheckParents(ctx context.Context, s shard.Source, q ParentSearch, check func(Parent) error) error {
	var failure error // kept apart from the errors of reading a shard
	read := shard.Reading(s, false, func(_ uint32, r rows.Reader) (struct{}, error) {
		r = interruptibleReader{r, ctx.Err}
		query.ScanParents(r, q.Job.Tenant, q.Job.JobID, func(queues []string, find func() *storagev1.Execution) bool {
			if failure != nil || !slices.ContainsFunc(queues, q.IsElsewhere) {
				return failure == nil
			}
			if e := q.selected(r, find()); e != nil {
				failure = check(Parent{keys.ExecutionID(e), queues})
			}
			return failure == nil
		})
		return struct{}{}, ctx.Err()
	})
	_, err := shard.WithMap(s, func(m *shard.Map) ([]struct{}, error) {
		return shard.Gather(ctx, shardsFor(m, q.Job.Tenant, q.Job.JobID), 1, read)
	})
	if failure != nil {
		return failure
	}
	return err
}

// selected returns e or, if it is a step, its run, whichever q selects. e and the result may be nil.
func (q ParentSearch) selected(r rows.Reader, e *storagev1.Execution) *storagev1.Execution {
	if e == nil || q.Selects(r, e) {
		return e
	}
	if e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		return nil
	}
	run, _, _ := query.Find(r, query.RunID(e))
	return q.selected(r, run)
}

// descendantQueues returns the queues of the unfinished descendants of a job's executions.
func descendantQueues(r rows.Reader, job keys.JobRef) (all []string) {
	query.ScanParents(r, job.Tenant, job.JobID, func(queues []string, _ func() *storagev1.Execution) bool {
		all = append(all, queues...)
		return true
	})
	return all
}
