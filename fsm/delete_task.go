package fsm

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// jobDeleter is one step of a task that deletes jobs by filter.
//
// A job whose executions cannot be looked up directly gets a stop marker, which cancels
// any of them that changes state. The scans after the jobs cancel those that stay where
// they are, so when the task has finished, the only ones left are running executions
// whose workers have been asked to stop.
type jobDeleter struct {
	*apply
	task   *storagev1.Task
	finder *finder
}

func (a *apply) stepDeleteJobs(t *storagev1.Task, limit int) {
	if a.scanRows(t, limit, jobDeleter{a, t, newFinder(a.s, 0)}); t.Finished {
		a.m.deletes = slices.DeleteFunc(a.m.deletes, func(cached *storagev1.Task) bool { return cached.Id == t.Id })
	}
}

func (d jobDeleter) wants(key, value []byte) bool {
	if key[0] == KindJob {
		name, j := decodeJobRow(key, value)
		return j.State != storagev1.JobState_JOB_STATE_DELETED && coversJob(d.task, name.tenant, name.jobID, j.Incarnation)
	}
	e := peekLive(key, value)
	return coversJob(d.task, e.Tenant, e.JobId, e.Incarnation) && d.m.stopOf(e) == storagev1.JobState_JOB_STATE_DELETED
}

func (d jobDeleter) visit(key []byte) {
	if key[0] != KindJob {
		if e, at := readLive(d.s, key); e != nil {
			d.cancel(at, e, "")
		}
		return
	}
	t, j := d.task, getJob(d.s, key)
	t.SeenCount++
	queue := eventQueue(j)
	if t.Filter.Queue != "" && t.Filter.Queue != queue || !matchesAll(t.Filter.Labels, j.Labels) {
		return
	}
	t.DoneCount++
	if !t.DryRun {
		tenant, jobID, _ := parseJobKey(key, KindJob)
		d.remove(tenant, jobID, j)
	}
}

// remove deletes a job. It avoids a stop marker where it can, because markers are kept
// in memory for a day and a task may delete millions of one-shot jobs.
func (d jobDeleter) remove(tenant, jobID string, j *storagev1.Job) {
	e, key := d.onlyExecution(tenant, jobID, j)
	d.removeJob(tenant, jobID, j, e == nil)
	switch {
	case e == nil:
		d.releaseHeld(tenant, jobID, j, max(1, min(inlineResume, MaxBatch-d.work)))
	case e.State != storagev1.ExecutionState_EXECUTION_STATE_WAITING: // removeJob has cancelled a waiting one
		d.cancel(key, e, "")
	}
}

// onlyExecution returns the execution of a one-shot job that was never triggered. It
// returns nil for other jobs, and if the execution is running.
func (d jobDeleter) onlyExecution(tenant, jobID string, j *storagev1.Job) (*storagev1.Execution, []byte) {
	if !isOneShot(j) || j.Triggered {
		return nil, nil
	}
	f, id := d.finder, oneShotIdentity(tenant, jobID, j)
	defer func(before int) { d.searched += f.spent - before }(f.spent)
	ready := func(id *Identity) (*storagev1.Execution, []byte) {
		return f.inStream(id, j.Queue, j.Priority, j.FairnessKey)
	}
	for _, lookup := range [...]func(*Identity) (*storagev1.Execution, []byte){f.waiting, ready, f.retrying, f.held, f.dead, f.ended} {
		if e, key := lookup(&id); e != nil {
			return e, key
		}
	}
	return nil, nil
}
