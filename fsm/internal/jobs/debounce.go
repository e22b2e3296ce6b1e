package jobs

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// debounce replaces the newest job of c's debounce key if that has not started, and otherwise creates its successor.
func (cr *Creator) debounce(c *storagev1.CreateJob) result.Item {
	jobID, j, r := cr.UniqueKeys.newest(c)
	switch {
	case r != nil:
		return result.Item{Refusal: r}
	case j == nil:
		return cr.createNextOfKey(cr.withinMaxWait(c, cr.Tx.Stamp))
	}
	run := search.LocateOneShot(cr.Tx, c.Tenant, jobID, j)
	if !cr.isReplaceable(&run) {
		item := cr.createNextOfKey(cr.withinMaxWait(c, cr.Tx.Stamp))
		if item.Refusal == nil && !run.Finished {
			cr.succeedStarted(c, jobID, &run, &item)
		}
		return item
	}
	item := cr.replaceUnstarted(c, jobID, j, &run)
	if item.Refusal == nil && cr.supersedes(c) { // the request for the replaced job may not have asked for that
		if oldID, old, _ := cr.UniqueKeys.newestBefore(c, jobID); old != nil {
			if run := search.LocateOneShot(cr.Tx, c.Tenant, oldID, old); !run.Finished && !cr.isReplaceable(&run) {
				cr.succeedStarted(c, oldID, &run, &item)
			}
		}
	}
	return item
}

func (cr *Creator) isReplaceable(run *search.OneShotRun) bool {
	return run.Waiting || run.IsDueUnstarted() || cr.Executions.IsUnstarted(run.Execution)
}

// replaceUnstarted replaces the job j, in place if it can.
func (cr *Creator) replaceUnstarted(c *storagev1.CreateJob, jobID string, j *storagev1.Job, run *search.OneShotRun) result.Item {
	// A job that is replaced in place keeps its incarnation, so a task that began earlier
	// would remove the new definition if that matches its filter.
	isTargeted := cr.Tasks.IsTargeted(c.Tenant, jobID, &storagev1.Job{Incarnation: j.Incarnation, Queue: j.Queue, Labels: c.Labels})
	// Postponing a due job could keep it from ever reaching the head of a busy queue. But a start
	// deadline counts from the job's time, and must not have run down before the request.
	keepsTime := cr.maxWaitMS(c) > 0 && c.Template.StartDeadlineMs == 0 && (!run.Waiting || j.Schedule.GetAtMs() <= cr.Tx.Stamp)
	c, fields := cr.withinMaxWait(c, j.CreatedMs), spec.ReplacedFields(cr.Tx.Meta.Level)
	switch {
	case !isTargeted && keepsTime && cr.Executions.HasCapacityFor(run.Execution):
		return cr.replaceInPlace(c, jobID, slices.DeleteFunc(fields, func(name string) bool { return name == "schedule" }))
	case !isTargeted && run.Waiting:
		return cr.replaceInPlace(c, jobID, fields)
	case run.Waiting:
		if run.Key, run.Execution = search.Waiting(cr.Tx, c.Tenant, jobID, j); run.Execution == nil {
			run.Key, run.Execution = keys.Job(c.Tenant, jobID), search.PausedOneShot(keys.JobRef{Tenant: c.Tenant, JobID: jobID}, j)
		}
	}
	return cr.replaceByNewJob(c, j, run)
}

func (cr *Creator) supersedes(c *storagev1.CreateJob) bool {
	return c.SupersedeRetries && cr.Tx.Meta.Level >= bound.KeyOptionsLevel
}

func (cr *Creator) maxWaitMS(c *storagev1.CreateJob) int64 {
	if cr.Tx.Meta.Level < bound.KeyOptionsLevel {
		return 0
	}
	return min(c.DebounceMaxWaitMs, bound.MaxDurationMS)
}

// withinMaxWait returns c, or a copy that is due when its maximum wait since sinceMS ends, if that is earlier. The caller has
// validated the schedule.
func (cr *Creator) withinMaxWait(c *storagev1.CreateJob, sinceMS int64) *storagev1.CreateJob {
	maxWait := cr.maxWaitMS(c)
	if maxWait <= 0 {
		return c
	}
	if schedule, _ := spec.ResolveSchedule(c.Schedule, nil, cr.Tx.Stamp); schedule.AtMs > sinceMS+maxWait {
		c = c.CloneVT()
		c.Schedule = &storagev1.Schedule{AtMs: max(sinceMS+maxWait, cr.Tx.Stamp)}
	}
	return c
}

// replaceInPlace updates a job that has not started. Like any update, that needs no
// quota and leaves a paused job paused. A draining queue refuses it, because a job that
// keeps being postponed would never leave the queue.
func (cr *Creator) replaceInPlace(c *storagev1.CreateJob, jobID string, fields []string) result.Item {
	if r := cr.Settings.DrainRefusal(c.Template.Queue); r != nil {
		return result.Item{Refusal: r}
	}
	res := cr.Updater.Update(spec.UpdateFrom(c, jobID, fields))
	if res.Refusal != nil {
		return result.Item{Refusal: res.Refusal}
	}
	return keyedReceipt(jobID, res.Job, storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED)
}

// replaceByNewJob replaces a job that has not started but cannot be updated. Usually it
// has fired, and the scheduled time is part of its execution's identity. The execution is
// cancelled and a new job takes over, together with the old one's pause.
func (cr *Creator) replaceByNewJob(c *storagev1.CreateJob, old *storagev1.Job, run *search.OneShotRun) result.Item {
	item := cr.createNextOfKey(c)
	if item.Refusal != nil {
		return item
	}
	cr.Executions.CancelUnfinished(run.Key, run.Execution, cr.Executions.NoteReplaced(run.Execution, item.JobID))
	if old.State == storagev1.JobState_JOB_STATE_PAUSED {
		// This is refused only if the pause has just reached its end time.
		cr.Updater.Update(&storagev1.UpdateJob{
			Tenant: c.Tenant, JobId: item.JobID, Fields: []string{"state", "pause_reason", "pause"},
			State: old.State, PauseReason: old.PauseReason, Pause: old.Pause,
		})
	}
	item.Create = storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED
	return item
}

// succeedStarted applies supersede_retries to the unfinished job oldID, after the job in item has been created as its successor. A lease
// cannot be found cheaply, so a running job is marked in its own row, which jobstore.Status reads before a retry.
func (cr *Creator) succeedStarted(c *storagev1.CreateJob, oldID string, run *search.OneShotRun, item *result.Item) {
	isRunning := run.Execution == nil
	switch supersedes := cr.supersedes(c); {
	case supersedes && isRunning:
		key := keys.Job(c.Tenant, oldID)
		old := rows.JobAt(cr.Tx, key)
		old.SupersededBy = item.JobID
		cr.Tx.PutJob(key, old)
	case supersedes:
		cr.Executions.Cancel(run.Key, run.Execution, cr.Executions.NoteReplaced(run.Execution, item.JobID))
	}
}

// followPredecessor makes the new job jobID wait for the job of its key that has started and is unfinished, if there is one. That is the
// previous job, or the one that the previous job was waiting for.
func (cr *Creator) followPredecessor(c *storagev1.CreateJob, jobID string) {
	oldID, old, _ := cr.UniqueKeys.rowBefore(c, jobID)
	cr.supersedeDeadLetter(c, oldID, old, jobID)
	if earlierID := search.AwaitedPredecessor(cr.Tx, c.Tenant, oldID, old); earlierID != "" {
		oldID, old = earlierID, rows.ReadJob(cr.Tx, c.Tenant, earlierID)
	}
	if !isInQueue(old, c.Template.Queue) {
		return
	}
	run := search.LocateOneShot(cr.Tx, c.Tenant, oldID, old)
	switch {
	case run.Finished, cr.isReplaceable(&run):
		return
	case run.Execution != nil && rows.IsSupersedable(run.Execution):
		cr.Executions.Cancel(run.Key, run.Execution, cr.Executions.NoteReplaced(run.Execution, jobID))
		if run.Execution.FinishedMs != 0 {
			return
		}
	}
	cr.Executions.SetSuccessor(c.Tenant, oldID, old, jobID)
	key := keys.Job(c.Tenant, jobID)
	j := rows.JobAt(cr.Tx, key)
	j.Predecessor = oldID
	cr.Tx.PutJob(key, j)
}

// supersedeDeadLetter records the new job jobID in the previous job of its key, which may be nil, if that is a dead letter. The dead letter
// can outlive every row of the new job.
func (cr *Creator) supersedeDeadLetter(c *storagev1.CreateJob, oldID string, old *storagev1.Job, jobID string) {
	if !isInQueue(old, c.Template.Queue) {
		return
	}
	id := keys.OneShotIdentity(c.Tenant, oldID, old)
	if e, _ := search.NewFinder(cr.Tx, 0).Dead(&id); e.GetTemplate().GetDebounced() {
		old.SupersededBy = jobID
		cr.Tx.PutJob(keys.Job(c.Tenant, oldID), old)
	}
}

// DebounceRefusal refuses to requeue the dead letter e of the job j to a queue if that would ignore its debounce key. Tasks store the
// texts.
func (u *UniqueKeys) DebounceRefusal(e *storagev1.Execution, j *storagev1.Job, queue string) *result.Refusal {
	if !e.Template.GetDebounced() {
		return nil
	}
	if queue != e.Template.Queue {
		return keyRefusal(j, e.Template, "to_queue", "moved to another queue")
	}
	newerID := j.SupersededBy
	if newerID == "" { // a job that was created while j was deleted has not marked it
		newestID, newest, r := u.newest(keyOf(e, j, queue))
		if r != nil || newest.GetIncarnation() <= j.Incarnation {
			return r
		}
		newerID = newestID
	}
	return result.Refuse(result.FailedPrecondition, "it could overwrite the work of the newer job %q, which has the same debounce key; "+
		"purge the dead letter, and create a new job with the key if the work is still needed", newerID)
}
