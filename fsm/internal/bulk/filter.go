package bulk

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// startFilterTask starts a filter task. Repeating the request returns the existing task.
func (rn *Runner) startFilterTask(c *storagev1.StartTask) result.Result {
	if r := validFilterTask(c); r != nil {
		return result.Result{Refusal: r}
	}
	if old := rows.ReadTask(rn.Tx, c.Id); old != nil {
		if fields := filterTaskDifference(c, old); len(fields) > 0 {
			rn.Tx.Meta.ConflictsTotal++
			return result.Result{Refusal: result.Conflict(fields, "the request id was already used by a different request")}
		}
		return result.Result{Task: old}
	}
	cancels := c.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS
	if cancels && rn.Tasks.CountCancellations(c.Filter.Tenant) >= tasks.MaxCancelTasks {
		return result.Result{Refusal: result.Refuse(result.ResourceExhausted,
			"the tenant already has %d unfinished tasks that cancel executions; try again when one has finished", tasks.MaxCancelTasks)}
	}
	rn.Tx.Meta.Incarnation++
	t := &storagev1.Task{
		Id: c.Id, Kind: c.Kind, Filter: c.Filter, DryRun: c.DryRun, Reason: c.Reason, Origin: c.Origin,
		LastIncarnation: rn.Tx.Meta.Incarnation, CreatedMs: rn.Tx.Meta.ClockMs, UpdatedMs: rn.Tx.Meta.ClockMs,
	}
	t.Cursor = filters.ScanPrefix(t, filters.ScanOrder(t)[0])
	rn.Tasks.Track(t.CloneVT())
	return result.Result{Task: rn.Tasks.Start(t)}
}

// stepCancel advances the task with this id, and returns a copy of it.
func (rn *Runner) stepCancel(id string, limit int) *storagev1.Task {
	t := rn.Tasks.Cancellation(id)
	t.UpdatedMs = rn.Tx.Meta.ClockMs
	rn.Tasks.Scan(t, limit, canceller{rn, t})
	if t.Finished {
		rn.Tasks.Untrack(id)
	}
	return t.CloneVT()
}

func (rn *Runner) stepDeleteJobs(t *storagev1.Task, limit int) {
	if rn.Tasks.Scan(t, limit, jobDeleter{rn, t, search.NewFinder(rn.Tx, 0)}); t.Finished {
		rn.Tasks.Untrack(t.Id)
	}
}

func validFilterTask(c *storagev1.StartTask) *result.Refusal {
	f := c.Filter
	tooLong := func(l *storagev1.LabelSelector) bool {
		return len(l.Key) > bound.MaxNameBytes || len(l.Value) > bound.MaxErrorBytes
	}
	switch {
	case !bound.IsID(f.GetTenant()):
		return result.Invalid("filter.tenant", "missing or malformed")
	case !bound.IsName(f.Queue):
		return result.Invalid("filter.queue", "malformed")
	case !bound.IsName(f.IdPrefix):
		return result.Invalid("filter.id_prefix", "malformed")
	case len(f.Labels) > bound.MaxSelectors || slices.ContainsFunc(f.Labels, tooLong):
		return result.Invalid("filter.label", "has too many labels, or one that is too long")
	case f.JobId != "" || f.BeforeMs != 0 || f.ErrorContains != "" || f.Reason != storagev1.DeadReason_DEAD_REASON_UNSPECIFIED:
		return result.Invalid("filter", "has a field that applies only to dead letters")
	case f.Selection == nil && c.Kind == storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS:
		return result.Invalid("where", "missing")
	case f.Selection != nil && c.Kind == storagev1.TaskKind_TASK_KIND_DELETE_JOBS:
		return result.Invalid("filter", "has a field that applies only to executions")
	case len(c.Reason) > bound.MaxErrorBytes:
		return result.Invalid("reason", "more than %d bytes", bound.MaxErrorBytes)
	}
	return nil
}

// filterTaskDifference lists the fields in which a request differs from a task.
func filterTaskDifference(c *storagev1.StartTask, t *storagev1.Task) (fields []string) {
	sameLabel := func(x, y *storagev1.LabelSelector) bool {
		return x.Key == y.Key && x.Value == y.Value && x.AnyValue == y.AnyValue
	}
	for _, f := range [...]struct {
		name string
		same bool
	}{
		{"kind", c.Kind == t.Kind},
		{"filter.tenant", c.Filter.Tenant == t.Filter.GetTenant()},
		{"filter.queue", c.Filter.Queue == t.Filter.GetQueue()},
		{"filter.label", slices.EqualFunc(c.Filter.Labels, t.Filter.GetLabels(), sameLabel)},
		{"filter.id_prefix", c.Filter.IdPrefix == t.Filter.GetIdPrefix()},
		{"where", proto.Equal(c.Filter.Selection, t.Filter.GetSelection())},
		{"dry_run", c.DryRun == t.DryRun},
		{"reason", c.Reason == t.Reason},
	} {
		if !f.same {
			fields = append(fields, f.name)
		}
	}
	return fields
}

// jobDeleter is one step of a task that deletes jobs by filter.
//
// A job whose executions cannot be looked up directly gets a stop marker, which cancels
// any of them that changes state. The scans after the jobs cancel those that stay where
// they are, so when the task has finished, the only ones left are running executions
// whose workers have been asked to stop.
type jobDeleter struct {
	*Runner
	task   *storagev1.Task
	finder *search.Finder
}

func (d jobDeleter) Wants(key, value []byte) bool {
	if key[0] == keys.KindJob {
		name, j := rows.PeekJob(key, value)
		return j.State != storagev1.JobState_JOB_STATE_DELETED && filters.CoversJob(d.task, name.Tenant, name.JobID, j.Incarnation)
	}
	e := rows.PeekLive(key, value)
	return filters.CoversJob(d.task, e.Tenant, e.JobId, e.Incarnation) && d.Status.StopOf(e) == storagev1.JobState_JOB_STATE_DELETED
}

func (d jobDeleter) Visit(key []byte) {
	if key[0] != keys.KindJob {
		if e, at := search.ReadLive(d.Tx, key); e != nil {
			d.Executions.Cancel(at, e, "")
		}
		return
	}
	t, j := d.task, rows.JobAt(d.Tx, key)
	t.SeenCount++
	tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
	if !filters.SelectsJob(filters.JobsOf(t.Filter), keys.JobRef{Tenant: tenant, JobID: jobID}, rows.JobQueue(j), j.Labels) {
		return
	}
	t.DoneCount++
	if !t.DryRun {
		d.remove(tenant, jobID, j)
	}
}

// remove deletes a job. It avoids a stop marker where it can, because markers are kept
// in memory for a day and a task may delete millions of one-shot jobs.
func (d jobDeleter) remove(tenant, jobID string, j *storagev1.Job) {
	e, key := d.onlyExecution(tenant, jobID, j)
	d.Remover.Remove(tenant, jobID, j, e == nil)
	switch {
	case e == nil:
		d.Releaser.ReleaseHeld(tenant, jobID, j, max(1, min(bound.InlineResume, bound.MaxBatch-d.Tx.Work)))
	case e.State != storagev1.ExecutionState_EXECUTION_STATE_WAITING: // Remove has cancelled a waiting one
		d.Executions.Cancel(key, e, "")
	}
}

// onlyExecution returns the execution of a one-shot job that was never triggered. It
// returns nil for other jobs, and if the execution is running.
func (d jobDeleter) onlyExecution(tenant, jobID string, j *storagev1.Job) (*storagev1.Execution, []byte) {
	if !series.IsOneShot(j) || j.Triggered {
		return nil, nil
	}
	f, id := d.finder, keys.OneShotIdentity(tenant, jobID, j)
	defer func(before int) { d.Tx.Searched += f.Spent - before }(f.Spent)
	ready := func(id *keys.Identity) (*storagev1.Execution, []byte) {
		return f.InStream(id, j.Queue, j.Priority, j.FairnessKey)
	}
	for _, lookup := range [...]func(*keys.Identity) (*storagev1.Execution, []byte){f.Waiting, ready, f.Retrying, f.Held, f.Dead, f.Ended} {
		switch e, key := lookup(&id); {
		case e.GetState() == storagev1.ExecutionState_EXECUTION_STATE_RUNNING: // a workflow run, whose steps need the marker
			return nil, nil
		case e != nil:
			return e, key
		}
	}
	return nil, nil
}

// canceller is one step of a task that cancels executions.
type canceller struct {
	*Runner
	task *storagev1.Task
}

func (c canceller) Wants(key, value []byte) bool {
	if key[0] != keys.KindJob {
		return filters.CoversExecution(c.task, rows.PeekLive(key, value))
	}
	name, j := rows.PeekJob(key, value)
	return series.IsOneShot(j) && j.State != storagev1.JobState_JOB_STATE_DELETED && filters.CoversJob(c.task, name.Tenant, name.JobID, j.Incarnation)
}

func (c canceller) Visit(key []byte) {
	e, at := c.unfinished(key)
	if e == nil {
		return
	}
	c.task.SeenCount++
	if !c.Tasks.Matches(c.task, e) {
		return
	}
	c.task.DoneCount++
	if !c.task.DryRun {
		c.Executions.CancelUnfinished(at, e, c.task.Reason)
	}
}

// unfinished returns the execution that a scanned row stands for, or nil, and the key
// that it is stored at.
func (c canceller) unfinished(key []byte) (e *storagev1.Execution, at []byte) {
	if key[0] != keys.KindJob {
		return search.ReadLive(c.Tx, key)
	}
	tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
	j := rows.JobAt(c.Tx, key)
	if e = search.PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j); e != nil {
		return e, key
	}
	at, e = search.Waiting(c.Tx, tenant, jobID, j)
	return e, at
}
