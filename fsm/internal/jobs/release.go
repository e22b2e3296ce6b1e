package jobs

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A pause leaves two kinds of rows. An execution that could start is held. A recurring
// job is parked if it falls due, or is resumed, during a pause of its queue, its
// tenant or a rule: a parked row replaces its timer, and none of its occurrences are
// decided. Both are released when nothing stops them any more, by a task when a pause
// ends or by an update of the job.
//
// If several pauses overlap, the one that ends last supplies the catch-up policy. A
// job's own pause ends in the entry that resumes it. For the others, what counts is
// the order in which they ended, not the order of their tasks' steps; see ResumePolicy.

// releaseKinds is the order in which a task releases rows. Held executions go first
// because they were accepted earlier.
var releaseKinds = [...]byte{keys.KindHeld, keys.KindParked}

// Releaser releases the held executions and parked jobs that no pause stops any more.
type Releaser struct {
	Tx         *txn.Tx
	Status     *jobstore.Status
	Tasks      *tasks.Registry
	Executions *executions.Store
	Starter    *executions.Starter
	Scheduler  *recurring.Scheduler
}

// Step examines up to limit rows and releases those that nothing stops any
// more. A task for one job handles its held executions. A task for one tenant or all
// also handles parked jobs. The cursor is the next row's key, or just the next kind.
func (rl *Releaser) Step(t *storagev1.Task, limit int) {
	if len(t.Cursor) == 0 {
		t.Cursor = releaseKinds[:1]
	}
	for left := limit; left > 0 && !t.Finished; {
		kind := t.Cursor[0]
		prefix := keys.RowsPrefix(kind, t.Filter.GetTenant(), t.Filter.GetJobId())
		start := prefix
		if len(t.Cursor) > 1 {
			start = t.Cursor
		}
		rows, next := rows.Page(rl.Tx, start, keys.PrefixEnd(prefix), left)
		left -= len(rows)
		for _, row := range rows {
			t.SeenCount++
			if kind == keys.KindHeld && rl.releaseHeldRow(row) || kind == keys.KindParked && rl.releaseParkedRow(row) {
				t.DoneCount++
			}
		}
		switch {
		case next != nil:
			t.Cursor = next
		case kind == keys.KindHeld && t.Filter.GetJobId() == "":
			t.Cursor = releaseKinds[1:]
		default:
			t.Cursor, t.Finished = nil, true
		}
	}
}

// releaseHeldRow releases a held execution unless it must still be held.
func (rl *Releaser) releaseHeldRow(row rows.Row) bool {
	id := keys.MustIdentity(row.Key)
	e := rows.DecodeNamed(row.Key, row.Value, &id)
	if rows.AwaitsOthers(e.State) && !rl.Executions.IsBlockedNeedlessly(e) { // the end of a pause does not concern it
		isDeleted := rl.Status.OutlivedJob(e)
		if isDeleted {
			rl.Executions.Cancel(row.Key, e, "")
			rl.Executions.Runs.AbandonCleanup(e)
		}
		return isDeleted
	}
	if rl.Status.MustHold(e) { // a blocked one too is released when the pause ends
		return false
	}
	rl.Executions.DropHeld(row.Key, e)
	rl.Starter.Admit(e, nil)
	return true
}

// releaseParkedRow releases a parked job unless something still stops it.
func (rl *Releaser) releaseParkedRow(row rows.Row) bool {
	tenant, jobID, ok := keys.ParseJob(row.Key, keys.KindParked)
	if !ok {
		panic(keys.Corrupt(row.Key))
	}
	key := keys.Job(tenant, jobID)
	j := rows.JobAt(rl.Tx, key)
	if j == nil || !j.Parked {
		panic(keys.Corrupt(row.Key))
	}
	rl.Status.Open(tenant, jobID, j)
	released := rl.Scheduler.Unpark(tenant, jobID, j, rl.Tasks.ResumePolicy(tenant, j))
	rl.Status.Close()
	if released {
		rl.Tx.PutJob(key, j)
	}
	return released
}

// ReleaseHeld releases a job's held executions that nothing stops any more, or cancels
// them if the job is deleted. It handles up to limit now and returns a task for the
// rest, or nil.
func (rl *Releaser) ReleaseHeld(tenant, jobID string, j *storagev1.Job, limit int) *storagev1.Task {
	if rows.HeldRows(rl.Tx.Meta) == 0 {
		return nil
	}
	t := &storagev1.Task{
		Id:   ResumeTaskID(tenant, jobID, j),
		Kind: storagev1.TaskKind_TASK_KIND_RELEASE, Filter: &storagev1.Filter{Tenant: tenant, JobId: jobID},
		CreatedMs: rl.Tx.Meta.ClockMs, UpdatedMs: rl.Tx.Meta.ClockMs,
	}
	rl.Step(t, limit)
	rl.Tx.Work += int(t.SeenCount)
	if t.Finished {
		return nil
	}
	return rl.Tasks.Start(t)
}

// ResumeTaskID names the task that ReleaseHeld may start for a version of a job.
func ResumeTaskID(tenant, jobID string, j *storagev1.Job) string {
	return fmt.Sprintf("%s~%s~%s~%d~%d", keys.TaskResume, tenant, jobID, j.Incarnation, j.Version)
}
