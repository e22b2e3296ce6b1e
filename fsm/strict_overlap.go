package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// With strict overlap, two more kinds of execution block a job's next occurrence and are
// listed in its live_ms:
//
//   - A triggered execution, under its nominal time. A trigger is refused while anything
//     is listed.
//   - A predecessor: a leased execution of a deleted job with the same id. It is listed
//     under its negated fencing number, which cannot be mistaken for a time. The deleted
//     job's stop marker ends it together with that lease, and cancels its other
//     executions before they start.

// isStrict reports whether j's overlap policy also covers triggers and predecessors.
func isStrict(j *storagev1.Job) bool { return j.StrictOverlap && blocks(j) }

func predecessorEntry(fencing uint64) int64 { return -int64(fencing) }

// strictTriggerRefusal refuses a trigger that would overlap another run of a strict job.
func strictTriggerRefusal(j *storagev1.Job) *Refusal {
	if !isStrict(j) || len(j.LiveMs) == 0 {
		return nil
	}
	return refuse(FailedPrecondition,
		"the job has an unfinished execution and strict_overlap is set; trigger it when that has ended, or cancel that execution")
}

// adoptPredecessors makes the predecessors of a new strict job block its occurrences. It
// reads nothing unless a job with the same id was deleted recently. A refusal leaves
// everything unchanged.
func (a *apply) adoptPredecessors(tenant, jobID string, j *storagev1.Job) *Refusal {
	if !isStrict(j) || a.m.stops[jobName{tenant, jobID}].deletedTo == 0 {
		return nil
	}
	f := newFinder(a.s, max(1, maxHintRows-a.searched))
	keys := f.predecessors(tenant, jobID, j.Incarnation)
	a.searched += f.spent
	if f.exceeded() || len(keys) > maxAdoptedExecutions {
		return refuse(ResourceExhausted,
			"too many executions are running to apply strict_overlap to those of the deleted job with this id; try again later")
	}
	a.trackLive(j, keys)
	return nil
}

// predecessors returns the keys of the leases of a job's earlier incarnations.
func (f *finder) predecessors(tenant, jobID string, incarnation uint64) (keys [][]byte) {
	scanKind(f.r, KindLeased, func(key, value []byte) bool {
		// Decoding every lease of a busy shard would stall it.
		if id, _ := fieldBytes(value, executionJobID); string(id) == jobID {
			if e := decodeExecution(key, value); e.Tenant == tenant && e.Incarnation < incarnation {
				keys = append(keys, bytes.Clone(key))
			}
		}
		return f.spend()
	})
	return keys
}

// trackPredecessor makes the leased execution e block j's next occurrence.
func (a *apply) trackPredecessor(j *storagev1.Job, e *storagev1.Execution) {
	if entry := predecessorEntry(e.Fencing); !slices.Contains(j.LiveMs, entry) {
		j.LiveMs = append(j.LiveMs, entry)
		e.Tracked = true
		a.putLease(e)
	}
}

// predecessorEnded unblocks the job that replaced e's, if that job was waiting for e.
func (a *apply) predecessorEnded(e *storagev1.Execution) {
	if len(e.Attempts) == 0 || e.Incarnation > a.m.stops[jobName{e.Tenant, e.JobId}].deletedTo {
		return
	}
	entry := predecessorEntry(e.Attempts[len(e.Attempts)-1].Fencing)
	if j := a.currentJob(e.Tenant, e.JobId); slices.Contains(j.GetLiveMs(), entry) {
		a.unblock(e.Tenant, e.JobId, j, entry, storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED)
	}
}

// HasRunningPredecessor reports whether an execution of a deleted job with the same id as
// the current one is still leased.
func HasRunningPredecessor(r Reader, tenant, jobID string) bool {
	if _, marked := r.Get(StopKey(tenant, jobID)); !marked {
		return false
	}
	j := ReadJob(r, tenant, jobID)
	return len(newFinder(r, maxHintRows).predecessors(tenant, jobID, j.GetIncarnation())) > 0
}

// HasOtherLiveExecution reports whether a bounded search finds a live execution of a job
// other than the one with the given id.
func HasOtherLiveExecution(r Reader, tenant, jobID, executionID string) bool {
	keys, _ := newFinder(r, maxFindRows).live(tenant, jobID, 2)
	return slices.ContainsFunc(keys, func(key []byte) bool {
		e := readHint(r, key)
		return e != nil && ExecutionID(e) != executionID
	})
}
