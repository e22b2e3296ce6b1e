// Package bulk runs tasks in bounded steps. It cancels, retries and deletes by filter, deletes tenants, and
// passes the other kinds of task to their owners. Its parts belong to one fsm.Machine and are not
// safe for concurrent use.
package bulk

import (
	"bytes"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/deadletters"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxSelectionBytes is more than the API's limits allow for all the fields of a selection.
const maxSelectionBytes = 64 << 10

// Runner starts tasks and advances them.
type Runner struct {
	Tx          *txn.Tx
	Settings    *settings.Cache
	Meter       *permits.UsageMeter
	Status      *jobstore.Status
	Events      *events.Log
	Tasks       *tasks.Registry
	Executions  *executions.Store
	Starter     *executions.Starter
	Backfills   *recurring.Backfills
	Releaser    *jobs.Releaser
	Mover       *jobs.Mover
	Remover     *jobs.Remover
	DeadLetters *deadletters.Queue
	Runs        *runs.Table
}

// Start starts a bulk operation. Repeating the request returns the existing task.
func (rn *Runner) Start(c *storagev1.StartTask) result.Result {
	if c.Id == "" || len(c.Id) > 4*bound.MaxNameBytes || strings.IndexByte(c.Id, 0) >= 0 {
		return result.Result{Refusal: result.Invalid("id", "malformed")}
	}
	if c.Filter.GetSelection() != nil && rn.Tx.Meta.Level < bound.SelectionLevel { // other replicas may not know the field
		c = c.CloneVT()
		c.Filter.Selection = nil
	}
	if c.Filter.GetSelection().SizeVT() > maxSelectionBytes {
		return result.Result{Refusal: result.Invalid("where", "more than %d bytes", maxSelectionBytes)}
	}
	isKnown := c.Kind != storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS || rn.Tx.Meta.Level >= bound.SelectionLevel
	if filters.IsFilterTask(c.Kind) && rn.Tx.HasJobFeatures() && isKnown {
		return rn.startFilterTask(c)
	}
	filter := c.Filter
	if filter == nil {
		filter = &storagev1.Filter{}
	}
	if old := rows.ReadTask(rn.Tx, c.Id); old != nil {
		if old.Kind != c.Kind || !rn.DeadLetters.SameSelection(old.Filter, filter) {
			return result.Result{Refusal: result.Refuse(result.AlreadyExists, "task %q already exists with different parameters", c.Id)}
		}
		if fields := filters.ChangeDifference(filters.ChangeOf(c.Order), filters.ChangeOf(old.Order)); len(fields) > 0 {
			return result.Result{Refusal: filters.OrderConflict(fields)}
		}
		return result.Result{Task: old}
	}
	if r := rn.DeadLetters.OrderRefusal(c.Order); r != nil {
		return result.Result{Refusal: r}
	}
	switch c.Kind {
	case storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, storagev1.TaskKind_TASK_KIND_PURGE_DEAD:
	case storagev1.TaskKind_TASK_KIND_DELETE_TENANT:
		if !bound.IsID(filter.Tenant) {
			return result.Result{Refusal: result.Invalid("filter.tenant", "missing or malformed")}
		}
		if !rn.Settings.TenantGone(filter.Tenant) {
			return result.Result{Refusal: result.Refuse(result.FailedPrecondition, "tenant %q is not marked as deleting", filter.Tenant)}
		}
	default:
		return result.Result{Refusal: result.Invalid("kind", "is not a kind of task that can be started")}
	}
	t := &storagev1.Task{Id: c.Id, Kind: c.Kind, Filter: filter, CreatedMs: rn.Tx.Meta.ClockMs, UpdatedMs: rn.Tx.Meta.ClockMs, Order: c.Order}
	t.Origin = rn.Events.StoredOrigin(c.Origin)
	return result.Result{Task: rn.Tasks.Start(t)}
}

// Step advances a task by at most limit rows.
func (rn *Runner) Step(c *storagev1.StepTask) result.Result {
	t := rows.ReadTask(rn.Tx, c.Id)
	if t == nil {
		return result.Result{Refusal: result.Refuse(result.NotFound, "no task %q", bound.Clip(c.Id))}
	}
	if t.Finished {
		return result.Result{Task: t}
	}
	limit := bound.StepLimit(c.Limit)
	t.UpdatedMs = rn.Tx.Meta.ClockMs
	if o := t.Origin; o != nil {
		rn.Events.Attribute(o.RequestId, o.TraceId, o.Actor)
	}
	more := true
	switch t.Kind {
	case storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD:
		rn.DeadLetters.StepRequeue(t, limit)
	case storagev1.TaskKind_TASK_KIND_PURGE_DEAD:
		rn.DeadLetters.StepPurge(t, limit)
	case storagev1.TaskKind_TASK_KIND_DELETE_TENANT:
		rn.stepDeleteTenant(t, limit)
	case storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		t = rn.stepCancel(t.Id, limit)
	case storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS:
		rn.Tasks.Scan(t, limit, retrier{rn, t})
	case storagev1.TaskKind_TASK_KIND_DELETE_JOBS:
		rn.stepDeleteJobs(t, limit)
	case storagev1.TaskKind_TASK_KIND_MOVE_EXECUTIONS:
		rn.Mover.Step(t, limit)
	case storagev1.TaskKind_TASK_KIND_BACKFILL:
		more = rn.Backfills.Step(t, c, limit)
	default:
		rn.Releaser.Step(t, limit)
	}
	rn.Tasks.Put(t)
	return result.Result{Task: t, More: more && !t.Finished}
}

// tenantKinds is the order in which a tenant's rows are removed. No new work appears
// meanwhile: creates are refused, and live executions are cancelled when they are
// touched.
var tenantKinds = [...]byte{keys.KindJob, keys.KindHeld, keys.KindRetrying, keys.KindReady, keys.KindLeased, keys.KindDead, keys.KindEnded}

// stepDeleteTenant removes a tenant's jobs and executions, one kind of row at a time.
// The cursor is the next row's key, or just the next kind.
func (rn *Runner) stepDeleteTenant(t *storagev1.Task, limit int) {
	if len(t.Cursor) == 0 {
		t.Cursor = tenantKinds[:1]
	}
	tenant := t.Filter.GetTenant()
	if !rn.Settings.TenantGone(tenant) {
		// The tenant was recreated, so the remaining rows belong to the new one.
		t.Finished = true
		return
	}
	kind := t.Cursor[0]
	if kind == keys.KindEnded {
		s := rn.Meter.Unmetered() // a deleted tenant is not metered, so its history need not be read
		for _, bucket := range search.NewFinder(rn.Tx, 0).LiveBuckets() {
			prefix := keys.AppendName(keys.EndedBucket(bucket), tenant)
			s.DeleteRange(prefix, keys.PrefixEnd(prefix))
		}
		// Remove blob rows now rather than with their jobs' tombstones.
		blobs := keys.TenantPrefix(keys.KindBlob, tenant)
		s.DeleteRange(blobs, keys.PrefixEnd(blobs))
		if rn.Tx.Meta.Level >= bound.AttemptLogLevel {
			logs := keys.TenantPrefix(keys.KindAttemptLog, tenant)
			s.DeleteRange(logs, keys.PrefixEnd(logs))
		}
		if rn.Tx.Meta.Level >= bound.JournalLevel {
			journals := keys.TenantJournals(tenant)
			s.DeleteRange(journals, keys.PrefixEnd(journals))
		}
		rn.Runs.RemoveTenant(s, tenant)
		t.Cursor, t.Finished = nil, true
		return
	}
	prefix := keys.TenantPrefix(kind, tenant)
	if kind == keys.KindReady || kind == keys.KindLeased {
		// These rows are not ordered by tenant, so all of them must be scanned.
		prefix = []byte{kind}
	}
	start := prefix
	if len(t.Cursor) > 1 {
		start = t.Cursor
	}
	rows, next := rows.Page(rn.Tx, start, keys.PrefixEnd(prefix), limit)
	for _, row := range rows {
		if rn.Tx.Work >= bound.MaxBatch { // Deleting the jobs wrote many verdicts.
			next = row.Key
			break
		}
		t.SeenCount++
		if rn.removeOfTenant(tenant, row) {
			t.DoneCount++
		}
	}
	t.Cursor = next
	if next == nil {
		at := bytes.IndexByte(tenantKinds[:], kind)
		t.Cursor = tenantKinds[at+1 : at+2]
	}
}

// removeOfTenant removes or cancels the row's job or execution if it belongs to the
// tenant.
func (rn *Runner) removeOfTenant(tenant string, row rows.Row) bool {
	switch row.Key[0] {
	case keys.KindJob:
		_, jobID, _ := keys.ParseJob(row.Key, keys.KindJob)
		j := &storagev1.Job{}
		rows.MustDecode(row.Key, row.Value, j.UnmarshalVT)
		if j.State == storagev1.JobState_JOB_STATE_DELETED {
			return false
		}
		rn.Remover.Remove(tenant, jobID, rows.WholeJob(rn.Tx, row.Key, j), false)
		return true
	case keys.KindRetrying:
		id := keys.MustIdentity(row.Key)
		row.Key = keys.ExecutionTimer(rows.RetryTime(row.Key, row.Value), keys.TimerRetry, &id)
	}
	e := rows.ExecutionAt(rn.Tx, row.Key)
	if e == nil {
		panic(keys.Corrupt(row.Key))
	}
	if e.Tenant != tenant {
		return false
	}
	if row.Key[0] == keys.KindDead {
		rn.DeadLetters.Remove(row.Key, e, nil)
		return true
	}
	if row.Key[0] == keys.KindLeased && e.ShortLog != nil { // the lease outlives the task, but its log must not
		e.ShortLog, e.HasLogs = nil, false
		rn.Executions.PutLease(e)
	}
	rn.Executions.Cancel(row.Key, e, "")
	return true
}
