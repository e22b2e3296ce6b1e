// Package tasks stores tasks and tells other commands which of them are running. Package bulk
// advances them. Its parts belong to one fsm.Machine and are not safe for concurrent use.
package tasks

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Registry writes task rows, and caches the unfinished tasks that other commands must respect.
type Registry struct {
	Tx     *txn.Tx
	Expiry *txn.Expiry

	// releases are the unfinished release tasks of queue, tenant and rule pauses that
	// have ended, most recently ended first.
	releases []*storagev1.Task
	cancels  cancelTasks
	// deletes are the unfinished tasks that delete jobs, without dry runs. Their progress
	// is not kept up to date.
	deletes []*storagev1.Task
}

// Load caches the unfinished tasks.
func (reg *Registry) Load(r rows.Reader) {
	rows.Each(r, append([]byte{keys.KindTask}, settings.ReleaseTaskPrefix...), func(t *storagev1.Task) {
		if filters.IsRelease(t) {
			reg.releases = append(reg.releases, t)
		}
	})
	slices.SortFunc(reg.releases, func(x, y *storagev1.Task) int { return cmp.Compare(y.EndedOrder, x.EndedOrder) })
	if reg.Tx.HasJobFeatures() {
		for _, t := range rows.Tasks(r) {
			if !t.Finished {
				reg.Track(t)
			}
		}
	}
}

// Put writes a task's row; an ended one is swept later.
func (reg *Registry) Put(t *storagev1.Task) {
	key := keys.Task(t.Id)
	reg.Tx.Put(key, t)
	if t.Finished {
		reg.Expiry.Put(t.UpdatedMs+rows.TaskKeptMS(t), keys.ExpireTask, key[1:])
		reg.releases = slices.DeleteFunc(reg.releases, func(r *storagev1.Task) bool { return r.Id == t.Id })
	}
}

// Start stores a new task, asks the leader to step it, and returns it.
func (reg *Registry) Start(t *storagev1.Task) *storagev1.Task {
	reg.Put(t)
	reg.Tx.Effects.TasksStarted = true
	return t
}

// StartRelease starts t as the release task of the pause that ended last, and returns it.
func (reg *Registry) StartRelease(t *storagev1.Task) *storagev1.Task {
	t.EndedOrder = 1
	if len(reg.releases) > 0 {
		t.EndedOrder += reg.releases[0].EndedOrder
	}
	reg.releases = slices.Insert(reg.releases, 0, t.CloneVT())
	return reg.Start(t)
}

// Releasing returns the unfinished release tasks of queue, tenant and rule pauses.
func (reg *Registry) Releasing() []*storagev1.Task { return reg.releases }

// ResumePolicy returns the catch-up policy of the most recently ended indirect pause of
// the job whose release task is unfinished. Unspecified means the job's own policy.
func (reg *Registry) ResumePolicy(tenant string, j *storagev1.Job) storagev1.CatchUp {
	for _, t := range reg.releases {
		if filters.ReleaseCovers(t, tenant, j) {
			return t.Resume
		}
	}
	return storagev1.CatchUp_CATCH_UP_UNSPECIFIED
}

// Track caches an unfinished filter task, and takes ownership of it.
func (reg *Registry) Track(t *storagev1.Task) {
	switch {
	case t.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		reg.cancels.add(t)
	case t.Kind == storagev1.TaskKind_TASK_KIND_DELETE_JOBS && !t.DryRun:
		reg.deletes = append(reg.deletes, t)
	}
}

// Untrack forgets a filter task that has finished.
func (reg *Registry) Untrack(id string) {
	reg.cancels = slices.DeleteFunc(reg.cancels, func(t *cancelTask) bool { return t.Id == id })
	reg.deletes = slices.DeleteFunc(reg.deletes, func(t *storagev1.Task) bool { return t.Id == id })
}

// IsTargeted reports whether an unfinished task cancels or deletes a one-shot job.
func (reg *Registry) IsTargeted(tenant, jobID string, j *storagev1.Job) bool {
	return reg.deletesJob(tenant, jobID, j) || slices.ContainsFunc(reg.cancels, func(t *cancelTask) bool { return targets(t.Task, tenant, jobID, j) })
}

// IsDeleting reports whether an unfinished task deletes the one-shot job of e.
func (reg *Registry) IsDeleting(e *storagev1.Execution) bool {
	if len(reg.deletes) == 0 {
		return false
	}
	j := rows.ReadJob(reg.Tx, e.Tenant, e.JobId)
	return j != nil && slices.ContainsFunc(reg.deletes, func(t *storagev1.Task) bool {
		return targets(t, e.Tenant, e.JobId, j) && reg.willVisit(t.Id, keys.Job(e.Tenant, e.JobId))
	})
}

// willVisit reports whether a task has yet to reach a job's row. A job can get a matching label after the task has passed it.
func (reg *Registry) willVisit(taskID string, jobKey []byte) bool {
	cursor := rows.ReadTask(reg.Tx, taskID).GetCursor()
	return len(cursor) > 0 && cursor[0] == keys.KindJob && bytes.Compare(jobKey, cursor) >= 0
}

func (reg *Registry) deletesJob(tenant, jobID string, j *storagev1.Job) bool {
	return slices.ContainsFunc(reg.deletes, func(t *storagev1.Task) bool { return targets(t, tenant, jobID, j) })
}

func targets(t *storagev1.Task, tenant, jobID string, j *storagev1.Job) bool {
	return !t.DryRun && filters.CoversJob(t, tenant, jobID, j.Incarnation) &&
		filters.SelectsJob(filters.JobsOf(t.Filter), keys.JobRef{Tenant: tenant, JobID: jobID}, j.Queue, j.Labels)
}
