package fsm

import (
	"slices"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A scan alone would miss executions, because a change of state moves an execution to
// another key, which may be behind the cursor. So while a task that cancels executions
// is unfinished, it also sees every move:
//
//   - mayStart asks cancelByTask, so a matching execution is never leased or made ready.
//   - After each command, followMoves goes through the rows that it wrote and removed.

// MaxCancelTasks is how many unfinished tasks that cancel executions, dry runs included,
// a tenant can have. Each adds work to every change of an execution.
const MaxCancelTasks = 16

// cancelTasks caches the unfinished tasks that cancel executions. They are in id order,
// so that it does not depend on restarts which of two tasks counts an execution.
type cancelTasks []*cancelTask

type cancelTask struct {
	*storagev1.Task
	// changed means that the counts differ from those in the task's row.
	changed bool
}

func (ts cancelTasks) index(id string) int {
	i, _ := slices.BinarySearchFunc(ts, id, func(t *cancelTask, id string) int { return strings.Compare(t.Id, id) })
	return i
}

func (ts *cancelTasks) add(t *storagev1.Task) {
	*ts = slices.Insert(*ts, ts.index(t.Id), &cancelTask{Task: t})
}

func (ts cancelTasks) count(tenant string) (n int) {
	for _, t := range ts {
		if t.Filter.Tenant == tenant {
			n++
		}
	}
	return n
}

// stepCancel advances the task with this id, and returns a copy of it.
func (a *apply) stepCancel(id string, limit int) *storagev1.Task {
	i := a.m.cancels.index(id)
	t := a.m.cancels[i].Task
	t.UpdatedMs = a.meta.ClockMs
	a.scanRows(t, limit, canceller{a, t})
	if t.Finished {
		a.m.cancels = slices.Delete(a.m.cancels, i, i+1)
	}
	return t.CloneVT()
}

// canceller is one step of a task that cancels executions.
type canceller struct {
	*apply
	task *storagev1.Task
}

func (c canceller) wants(key, value []byte) bool {
	if key[0] != KindJob {
		return coversExecution(c.task, peekLive(key, value))
	}
	name, j := decodeJobRow(key, value)
	return isOneShot(j) && j.State != storagev1.JobState_JOB_STATE_DELETED && coversJob(c.task, name.tenant, name.jobID, j.Incarnation)
}

func (c canceller) visit(key []byte) {
	e, at := c.unfinished(key)
	if e == nil {
		return
	}
	c.task.SeenCount++
	if !c.matchesTask(c.task, e) {
		return
	}
	c.task.DoneCount++
	if !c.task.DryRun {
		c.cancelUnfinished(at, e, c.task.Reason)
	}
}

// unfinished returns the execution that a scanned row stands for, or nil, and the key
// that it is stored at.
func (c canceller) unfinished(key []byte) (e *storagev1.Execution, at []byte) {
	if key[0] != KindJob {
		return readLive(c.s, key)
	}
	tenant, jobID, _ := parseJobKey(key, KindJob)
	j := getJob(c.s, key)
	if e = pausedOneShot(jobName{tenant, jobID}, j); e != nil {
		return e, key
	}
	at, e = findWaiting(c.s, tenant, jobID, j)
	return e, at
}

// pausedOneShot returns the waiting execution of a one-shot job that was paused before
// it fired, and nil for any other job. That execution has no row of its own.
func pausedOneShot(name jobName, j *storagev1.Job) *storagev1.Execution {
	if !isOneShot(j) || j.Template == nil {
		return nil
	}
	return &storagev1.Execution{
		Tenant: name.tenant, JobId: name.jobID, Incarnation: j.Incarnation, JobVersion: j.Version, OneShot: true,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: j.Schedule.AtMs, Template: j.Template,
	}
}

// cancelUnfinished is like cancel, but key may also be the row of a paused one-shot job.
func (a *apply) cancelUnfinished(key []byte, e *storagev1.Execution, reason string) {
	if key[0] != KindJob {
		a.cancel(key, e, reason)
		return
	}
	j := getJob(a.s, key)
	j.Template = nil
	a.s.Set(key, mustEncode(j.MarshalVT()))
	e.Error = reason
	a.putEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
}

// coversExecution is coversJob for an execution, which must be older than t itself.
func coversExecution(t *storagev1.Task, e *storagev1.Execution) bool {
	return coversJob(t, e.Tenant, e.JobId, e.Incarnation) && e.CreatedAfter < lastIncarnation(t, e.Tenant, e.JobId)
}

// matchesTask reports whether t cancels an unfinished execution. One whose worker has
// already been asked to stop does not match, so that it is counted only once.
func (a *apply) matchesTask(t *storagev1.Task, e *storagev1.Execution) bool {
	f := t.Filter
	if !coversExecution(t, e) || e.CancelRequested || f.Queue != "" && f.Queue != e.Template.GetQueue() {
		return false
	}
	if len(f.Labels) == 0 {
		return true
	}
	j := ReadJob(a.s, e.Tenant, e.JobId)
	return j.GetIncarnation() == e.Incarnation && matchesAll(f.Labels, j.Labels)
}

// markIfNew protects an execution that has just been created or requeued from the
// running tasks. Its scheduled time cannot do that: caught-up, queued and backfilled
// occurrences get their executions long after it.
func (a *apply) markIfNew(e *storagev1.Execution) {
	if len(a.m.cancels) > 0 &&
		(e.State == storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED || e.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD) {
		e.CreatedAfter = a.meta.Incarnation
	}
}

// cancelByTask stores e as cancelled if a task matches it, and reports whether it did.
// The caller has dropped e's old row.
func (a *apply) cancelByTask(e *storagev1.Execution) bool {
	t := a.countForTask(e)
	if t == nil {
		return false
	}
	if t.Reason != "" {
		e.Error = t.Reason
	}
	a.putEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	return true
}

// countForTask counts e as done in the first task that cancels it, and returns that task
// or nil. The caller must then cancel e.
func (a *apply) countForTask(e *storagev1.Execution) *cancelTask {
	for _, t := range a.m.cancels {
		if !t.DryRun && a.matchesTask(t.Task, e) {
			t.SeenCount++
			t.DoneCount++
			t.changed = true
			return t
		}
	}
	return nil
}
