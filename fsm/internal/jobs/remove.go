package jobs

import (
	"encoding/binary"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Remover replaces jobs with tombstones.
type Remover struct {
	Tx         *txn.Tx
	Expiry     *txn.Expiry
	Records    *jobstore.Records
	Payloads   *jobstore.Payloads
	Status     *jobstore.Status
	Events     *events.Log
	Executions *executions.Store
	Verdicts   *recurring.Verdicts
	Scheduler  *recurring.Scheduler
	Releaser   *Releaser
}

// Delete replaces a job with a tombstone, cancels its pending executions and asks
// workers to stop its running ones.
func (rm *Remover) Delete(c *storagev1.DeleteJob) result.Result {
	if r := spec.ValidJobName(c.Tenant, c.JobId); r != nil {
		return result.Result{Refusal: r}
	}
	if !bound.IsName(c.IdempotencyKey) {
		return result.Result{Refusal: result.Invalid("idempotency_key", "malformed")}
	}
	if len(c.Hints) > bound.MaxBatch {
		return result.Result{Refusal: result.Invalid("hints", "more than %d", bound.MaxBatch)}
	}
	if first, ok := rm.Records.Replay(keys.MethodDelete, c.Tenant, c.JobId, c.IdempotencyKey, c.Hash, func(*storagev1.IdempotencyRecord) []string {
		return []string{"expected_version"}
	}); ok {
		return first
	}
	key := keys.Job(c.Tenant, c.JobId)
	j := rows.JobAt(rm.Tx, key)
	if j == nil {
		return result.Result{Refusal: result.Refuse(result.NotFound, "no job %q", c.JobId)}
	}
	if c.Incarnation != 0 && c.Incarnation != j.Incarnation && rm.Tx.Meta.Level >= bound.SafeDefaultsLevel {
		return result.Result{Refusal: result.Refuse(result.NotFound, "job %q was removed, and another job now has its id", c.JobId)}
	}
	if j.State == storagev1.JobState_JOB_STATE_DELETED {
		// The job is already deleted. This also covers a retry without an idempotency
		// key.
		if c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version && c.ExpectedVersion != j.Version-1 {
			return result.Result{Refusal: spec.VersionRefusal(j)}
		}
		return result.Result{Job: rm.recordDelete(c, j)}
	}
	if c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version {
		return result.Result{Refusal: spec.VersionRefusal(j)}
	}
	rm.Remove(c.Tenant, c.JobId, j, true)
	// Cancel held executions now. Unlike the others, they would never be touched
	// again, and the leader's hints may miss the newest.
	task := rm.Releaser.ReleaseHeld(c.Tenant, c.JobId, j, bound.MaxBatch)
	for _, hint := range c.Hints {
		if e := rows.ExecutionAt(rm.Tx, hint); e != nil && e.Tenant == c.Tenant && e.JobId == c.JobId && e.Incarnation <= j.Incarnation {
			rm.Executions.Cancel(hint, e, "")
		}
	}
	return result.Result{Job: rm.recordDelete(c, j), Task: task}
}

// recordDelete records a delete's result, even if the job was already deleted, so that
// a retry cannot delete a new job with the same id.
func (rm *Remover) recordDelete(c *storagev1.DeleteJob, j *storagev1.Job) *storagev1.Job {
	response := jobForResponse(j, nil)
	rm.Records.Put(keys.MethodDelete, c.Tenant, c.JobId, c.IdempotencyKey, &storagev1.IdempotencyRecord{Hash: c.Hash, Job: response})
	return response
}

// Remove replaces a job with a tombstone and removes its timer. If mark is true, it
// writes a stop marker for the live executions; a waiting one-shot job needs none,
// because its only execution is cancelled here. Queued occurrences are dropped before
// earlier executions end, so that none of them starts.
func (rm *Remover) Remove(tenant, jobID string, j *storagev1.Job, mark bool) {
	waitingKey, waiting := search.Waiting(rm.Tx, tenant, jobID, j)
	untouched := series.IsOneShot(j) && (waiting != nil || j.Template != nil) && !j.Triggered
	if waiting != nil {
		rm.Executions.DropWaiting(waitingKey)
	} else {
		waiting = search.PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j) // it has no row, but its cancellation is recorded
	}
	if waiting != nil {
		rm.Executions.PutEnded(waiting, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	}
	if j.Sequence != nil {
		rm.Executions.ReleasePosition(keys.OneShotIdentity(tenant, jobID, j))
	}
	rm.Verdicts.CloseDeleted(tenant, jobID, j)
	rm.Scheduler.Disarm(tenant, jobID, j)
	rm.Status.DropPause(tenant, jobID, j)
	switch {
	case mark && !untouched:
		rm.Status.SetMarker(tenant, jobID, rows.Stop{DeletedTo: j.Incarnation})
	default:
		// Keep an older incarnation's marker, but end the job's pause.
		rm.Status.SetMarker(tenant, jobID, rows.Stop{DeletedTo: rm.Status.Marker(tenant, jobID).DeletedTo})
	}
	rm.putTombstone(tenant, jobID, j)
	rm.Payloads.Free(tenant, jobID, j.Incarnation, nil)
}

// putTombstone turns j's row into a tombstone, which serves retries of create and
// delete until it is swept.
func (rm *Remover) putTombstone(tenant, jobID string, j *storagev1.Job) {
	j.Version++
	j.State = storagev1.JobState_JOB_STATE_DELETED
	j.DeletedMs, j.UpdatedMs = rm.Tx.Meta.ClockMs, rm.Tx.Meta.ClockMs
	queue := rows.JobQueue(j)
	j.Template, j.PauseReason, j.Horizon, j.LiveMs, j.ExtraRunIsLive = nil, "", nil, nil, false
	key := keys.Job(tenant, jobID)
	rm.Tx.PutJob(key, j)
	rm.Tx.IndexJob(key, j)
	rm.Expiry.Put(j.DeletedMs+bound.RecordKeptMS, keys.ExpireJob, key[1:])
	rm.Tx.Meta.Jobs--
	rm.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_DELETED, tenant, jobID, j).Queue = queue
}

// RemoveOneShot replaces a one-shot job whose dead letter is gone with a tombstone,
// since its create may still be retried. While a triggered execution may be live, the
// job stays and is checked again later.
func (rm *Remover) RemoveOneShot(id *keys.Identity) {
	j := rows.ReadJob(rm.Tx, id.Tenant, id.JobID)
	if j == nil || j.Incarnation != id.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return
	}
	if j.Triggered && rm.MayLive(id.Tenant, id.JobID, id.Incarnation) {
		rm.Expiry.Put(rm.Tx.Stamp+bound.HourMS, keys.ExpireOneShot, keys.OfExecution(keys.KindDead, id)[1:])
		return
	}
	rm.RemoveFinished(id.Tenant, id.JobID, j)
}

// RemoveFinished is Remove for a one-shot job whose history or dead letter is gone. An undelete does not bring it back.
func (rm *Remover) RemoveFinished(tenant, jobID string, j *storagev1.Job) {
	j.Expired = rm.Tx.Meta.Level >= bound.UndeleteLevel
	rm.Remove(tenant, jobID, j, j.Triggered)
}

// MayLive reports whether a job may have live executions or dead letters, which can be
// requeued. It returns true if the entry's search budget is used up.
func (rm *Remover) MayLive(tenant, jobID string, incarnation uint64) bool {
	dead := binary.BigEndian.AppendUint64(keys.OfJob(keys.KindDead, tenant, jobID), incarnation)
	if key, _ := rows.First(rm.Tx, dead, keys.PrefixEnd(dead)); key != nil {
		return true
	}
	if rm.Tx.Searched >= bound.MaxFindRows {
		return true
	}
	f := search.NewFinder(rm.Tx, bound.MaxFindRows)
	keys, complete := f.Live(tenant, jobID, 1)
	rm.Tx.Searched += f.Spent
	return len(keys) > 0 || !complete
}
