// Package bulk runs tasks in bounded steps. It cancels and deletes by filter, deletes tenants, and
// passes the other kinds of task to their owners. Its parts belong to one fsm.Machine and are not
// safe for concurrent use.
package bulk

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/deadletters"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/settings"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/internal/usage"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Runner starts tasks and advances them.
type Runner struct {
	tx          *txn.Tx
	settings    *settings.Cache
	meter       *usage.Meter
	status      *jobstore.Status
	events      *events.Log
	tasks       *tasks.Registry
	executions  *executions.Store
	backfills   *recurring.Backfills
	releaser    *jobs.Releaser
	remover     *jobs.Remover
	deadLetters *deadletters.Queue
}

func NewRunner(
	tx *txn.Tx, settings *settings.Cache, meter *usage.Meter, status *jobstore.Status, events *events.Log, tasks *tasks.Registry,
	executions *executions.Store, backfills *recurring.Backfills, releaser *jobs.Releaser, remover *jobs.Remover,
	deadLetters *deadletters.Queue,
) *Runner {
	return &Runner{
		tx, settings, meter, status, events, tasks, executions, backfills, releaser, remover, deadLetters,
	}
}

// Start starts a bulk operation. Repeating the request returns the existing task.
func (rn *Runner) Start(c *storagev1.StartTask) result.Result {
	if c.Id == "" || len(c.Id) > 4*bound.MaxNameBytes || strings.IndexByte(c.Id, 0) >= 0 {
		return result.Result{Refusal: result.Invalid("id", "malformed")}
	}
	if filters.IsFilterTask(c.Kind) && rn.tx.HasJobFeatures() {
		return rn.startFilterTask(c)
	}
	filter := c.Filter
	if filter == nil {
		filter = &storagev1.Filter{}
	}
	if old := rows.ReadTask(rn.tx, c.Id); old != nil {
		if old.Kind != c.Kind || !filters.SameFilter(old.Filter, filter) || rn.deadLetters.GroupOf(old.Filter) != rn.deadLetters.GroupOf(filter) {
			return result.Result{Refusal: result.Refuse(result.AlreadyExists, "task %q already exists with different parameters", c.Id)}
		}
		if fields := filters.ChangeDifference(filters.ChangeOf(c.Order), filters.ChangeOf(old.Order)); len(fields) > 0 {
			return result.Result{Refusal: filters.OrderConflict(fields)}
		}
		return result.Result{Task: old}
	}
	if r := rn.deadLetters.OrderRefusal(c.Order); r != nil {
		return result.Result{Refusal: r}
	}
	switch c.Kind {
	case storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, storagev1.TaskKind_TASK_KIND_PURGE_DEAD:
	case storagev1.TaskKind_TASK_KIND_DELETE_TENANT:
		if !bound.IsID(filter.Tenant) {
			return result.Result{Refusal: result.Invalid("filter.tenant", "missing or malformed")}
		}
		if !rn.settings.TenantGone(filter.Tenant) {
			return result.Result{Refusal: result.Refuse(result.FailedPrecondition, "tenant %q is not marked as deleting", filter.Tenant)}
		}
	default:
		return result.Result{Refusal: result.Invalid("kind", "is not a kind of task that can be started")}
	}
	t := &storagev1.Task{Id: c.Id, Kind: c.Kind, Filter: filter, CreatedMs: rn.tx.Meta.ClockMs, UpdatedMs: rn.tx.Meta.ClockMs, Order: c.Order}
	t.Origin = rn.events.StoredOrigin(c.Origin)
	return result.Result{Task: rn.tasks.Start(t)}
}

// Step advances a task by at most limit rows.
func (rn *Runner) Step(c *storagev1.StepTask) result.Result {
	t := rows.ReadTask(rn.tx, c.Id)
	if t == nil {
		return result.Result{Refusal: result.Refuse(result.NotFound, "no task %q", bound.Clip(c.Id))}
	}
	if t.Finished {
		return result.Result{Task: t}
	}
	limit := bound.StepLimit(c.Limit)
	t.UpdatedMs = rn.tx.Meta.ClockMs
	if o := t.Origin; o != nil {
		rn.events.Attribute(o.RequestId, o.TraceId, o.Actor)
	}
	more := true
	switch t.Kind {
	case storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD:
		rn.deadLetters.StepRequeue(t, limit)
	case storagev1.TaskKind_TASK_KIND_PURGE_DEAD:
		rn.deadLetters.StepPurge(t, limit)
	case storagev1.TaskKind_TASK_KIND_DELETE_TENANT:
		rn.stepDeleteTenant(t, limit)
	case storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		t = rn.stepCancel(t.Id, limit)
	case storagev1.TaskKind_TASK_KIND_DELETE_JOBS:
		rn.stepDeleteJobs(t, limit)
	case storagev1.TaskKind_TASK_KIND_BACKFILL:
		more = rn.backfills.Step(t, c, limit)
	default:
		rn.releaser.Step(t, limit)
	}
	rn.tasks.Put(t)
	return result.Result{Task: t, More: more && !t.Finished}
}
