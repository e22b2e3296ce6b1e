package query

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Find returns the execution with the given id, in any state, and its row's key.
func Find(r rows.Reader, executionID string) (e *storagev1.Execution, key []byte, ok bool) {
	id, err := keys.ParseExecutionID(executionID)
	if err != nil {
		return nil, nil, false
	}
	e, key = search.NewFinder(r, 0).Find(&id)
	return e, key, e != nil
}

// FindAll is like Find for several executions, but scans the leases at most once.
func FindAll(r rows.Reader, executionIDs []string, fn func(i int, e *storagev1.Execution, key []byte)) {
	f := search.NewFinder(r, 0)
	f.IndexesLeases = true
	for i, s := range executionIDs {
		id, err := keys.ParseExecutionID(s)
		if err != nil {
			fn(i, nil, nil)
			continue
		}
		e, key := f.Find(&id)
		fn(i, e, key)
	}
}

// OneShot is what a job's rows say about its only scheduled execution.
type OneShot struct {
	// Recurring means that the job is not a one-shot job. Only Deleted is then valid.
	Recurring bool
	Deleted   bool
	// ID is the execution's identity. It changes when the job is rescheduled.
	ID keys.Identity
	// Execution is nil if it is no longer retained.
	Execution *storagev1.Execution
	// Paused means that the job was paused before it fired. Its execution has no row
	// then, and Execution is the one that resuming the job would store.
	Paused bool
}

// FindOneShot returns the scheduled execution of a job, even a deleted one.
func FindOneShot(r rows.Reader, tenant, jobID string) (found OneShot, ok bool) {
	j := rows.ReadJob(r, tenant, jobID)
	if j == nil {
		return OneShot{}, false
	}
	found = OneShot{Recurring: !series.IsOneShot(j), Deleted: j.State == storagev1.JobState_JOB_STATE_DELETED}
	if found.Recurring {
		return found, true
	}
	found.ID, found.Paused = keys.OneShotIdentity(tenant, jobID, j), j.Template != nil
	if found.Paused {
		found.Execution = &storagev1.Execution{
			Tenant: tenant, JobId: jobID, Incarnation: j.Incarnation, JobVersion: j.Version, OneShot: true, Template: j.Template,
			Kind: found.ID.Kind, NominalMs: found.ID.NominalMS, State: storagev1.ExecutionState_EXECUTION_STATE_WAITING,
		}
		return found, true
	}
	found.Execution, _ = search.NewFinder(r, 0).Find(&found.ID)
	return found, true
}

// LiveExecutionKeys returns the row keys of up to limit held, retrying, ready or
// leased executions of a job, of any incarnation.
func LiveExecutionKeys(r rows.Reader, tenant, jobID string, limit int) (keys [][]byte, complete bool) {
	return search.NewFinder(r, bound.MaxHintRows).Live(tenant, jobID, limit)
}

// HasRunningPredecessor reports whether an execution of a deleted job with the same id as
// the current one is still leased.
func HasRunningPredecessor(r rows.Reader, tenant, jobID string) bool {
	if _, marked := r.Get(keys.Stop(tenant, jobID)); !marked {
		return false
	}
	j := rows.ReadJob(r, tenant, jobID)
	return len(search.NewFinder(r, bound.MaxHintRows).Predecessors(tenant, jobID, j.GetIncarnation())) > 0
}

// HasOtherLiveExecution reports whether a bounded search finds a live execution of a job
// other than the one with the given id.
func HasOtherLiveExecution(r rows.Reader, tenant, jobID, executionID string) bool {
	rowKeys, _ := search.NewFinder(r, bound.MaxFindRows).Live(tenant, jobID, 2)
	return slices.ContainsFunc(rowKeys, func(key []byte) bool {
		e := rows.ExecutionAt(r, key)
		return e != nil && keys.ExecutionID(e) != executionID
	})
}

// LeftBehind returns pending executions of a recurring job that are not in the job's
// queue.
func LeftBehind(r rows.Reader, tenant, jobID string) (left []*storagev1.Execution) {
	j := rows.ReadJob(r, tenant, jobID)
	if j == nil || series.IsOneShot(j) || j.Template == nil {
		return nil
	}
	add := func(e *storagev1.Execution) {
		if e != nil && e.Incarnation == j.Incarnation && e.State != storagev1.ExecutionState_EXECUTION_STATE_LEASED &&
			e.Template.GetQueue() != j.Template.Queue &&
			!slices.ContainsFunc(left, func(seen *storagev1.Execution) bool { return keys.IdentityOf(seen) == keys.IdentityOf(e) }) {
			left = append(left, e)
		}
	}
	rowKeys, complete := LiveExecutionKeys(r, tenant, jobID, bound.MaxBatch)
	for _, key := range rowKeys {
		e := rows.ExecutionAt(r, key)
		add(e)
	}
	if i := slices.IndexFunc(j.LiveMs, func(ms int64) bool { return ms > 0 }); !complete && i >= 0 {
		id := keys.ScheduledIdentity(tenant, jobID, j, j.LiveMs[i])
		e, _ := search.NewFinder(r, 0).Find(&id)
		add(e)
	}
	if i := slices.IndexFunc(left, (*storagev1.Execution).GetBlocks); i > 0 {
		left[0], left[i] = left[i], left[0]
	}
	return left
}

// RetryResult returns the execution as the RetryExecution with this idempotency key
// left it, or nil if the key has not been used for that execution.
func RetryResult(r rows.Reader, id keys.Identity, idempotencyKey string) *storagev1.Execution {
	e := rows.Get[storagev1.IdempotencyRecord](r, keys.Record(keys.MethodRetryNow, id.Tenant, id.JobID, idempotencyKey)).GetExecution()
	if e == nil || keys.IdentityOf(e) != id {
		return nil
	}
	return e
}
