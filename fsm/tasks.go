package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Tasks returns the shard's tasks, including finished ones that have not been swept
// yet.
func Tasks(r Reader) []*storagev1.Task {
	var all []*storagev1.Task
	eachRow(r, []byte{KindTask}, func(t *storagev1.Task) { all = append(all, t) })
	return all
}

func resumeTaskID(tenant, jobID string, j *storagev1.Job) string {
	return fmt.Sprintf("resume~%s~%s~%d~%d", tenant, jobID, j.Incarnation, j.Version)
}

// putTask writes a task's row; an ended one is swept later.
func (a *apply) putTask(t *storagev1.Task) {
	key := TaskKey(t.Id)
	a.s.Set(key, mustEncode(t.MarshalVT()))
	if t.Finished {
		a.putExpiry(t.UpdatedMs+taskKeptMS(t), expireTask, key[1:])
		a.m.releases = slices.DeleteFunc(a.m.releases, func(r *storagev1.Task) bool { return r.Id == t.Id })
	}
}

// startTask starts a bulk operation. Repeating the request returns the existing task.
func (a *apply) startTask(c *storagev1.StartTask) Result {
	if c.Id == "" || len(c.Id) > 4*maxNameBytes || strings.IndexByte(c.Id, 0) >= 0 {
		return Result{Refusal: refuseField("id", "malformed")}
	}
	if isFilterTask(c.Kind) && a.hasJobFeatures() {
		return a.startFilterTask(c)
	}
	filter := c.Filter
	if filter == nil {
		filter = &storagev1.Filter{}
	}
	if old := ReadTask(a.s, c.Id); old != nil {
		if old.Kind != c.Kind || !sameFilter(old.Filter, filter) || a.deadGroupOf(old.Filter) != a.deadGroupOf(filter) {
			return Result{Refusal: refuse(AlreadyExists, "task %q already exists with different parameters", c.Id)}
		}
		if fields := changeDifference(changeOf(c.Order), changeOf(old.Order)); len(fields) > 0 {
			return Result{Refusal: otherOrder(fields)}
		}
		return Result{Task: old}
	}
	if r := a.orderRefusal(c.Order); r != nil {
		return Result{Refusal: r}
	}
	switch c.Kind {
	case storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, storagev1.TaskKind_TASK_KIND_PURGE_DEAD:
	case storagev1.TaskKind_TASK_KIND_DELETE_TENANT:
		if !isID(filter.Tenant) {
			return Result{Refusal: refuseField("filter.tenant", "missing or malformed")}
		}
		if !a.m.tenantGone(filter.Tenant) {
			return Result{Refusal: refuse(FailedPrecondition, "tenant %q is not marked as deleting", filter.Tenant)}
		}
	default:
		return Result{Refusal: refuseField("kind", "is not a kind of task that can be started")}
	}
	t := &storagev1.Task{Id: c.Id, Kind: c.Kind, Filter: filter, CreatedMs: a.meta.ClockMs, UpdatedMs: a.meta.ClockMs, Order: c.Order}
	t.Origin = a.storedOrigin(c.Origin)
	return Result{Task: a.beginTask(t)}
}

func sameFilter(a, b *storagev1.Filter) bool {
	return a.GetTenant() == b.GetTenant() && a.GetQueue() == b.GetQueue() && a.GetJobId() == b.GetJobId() &&
		a.GetBeforeMs() == b.GetBeforeMs() && a.GetErrorContains() == b.GetErrorContains() && a.GetReason() == b.GetReason()
}

// stepTask advances a task by at most limit rows.
func (a *apply) stepTask(c *storagev1.StepTask) Result {
	t := ReadTask(a.s, c.Id)
	if t == nil {
		return Result{Refusal: refuse(NotFound, "no task %q", clip(c.Id))}
	}
	if t.Finished {
		return Result{Task: t}
	}
	limit := stepLimit(c.Limit)
	t.UpdatedMs, a.taskOrigin = a.meta.ClockMs, t.Origin
	more := true
	switch t.Kind {
	case storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD:
		q := requeuer{apply: a, order: t.Order}
		a.stepDead(t, limit, func(key []byte, e *storagev1.Execution) (Item, bool) {
			item := q.requeue(key, e)
			return item, q.writtenBytes < maxPayloadBytes
		})
		if t.Finished && t.Order.GetHasPayload() {
			t.Order.PayloadDigest, t.Order.Payload = changeOf(t.Order).PayloadDigest, nil
		}
	case storagev1.TaskKind_TASK_KIND_PURGE_DEAD:
		a.stepDead(t, limit, func(key []byte, e *storagev1.Execution) (Item, bool) { return a.purge(key, e, t.Order), true })
	case storagev1.TaskKind_TASK_KIND_DELETE_TENANT:
		a.stepDeleteTenant(t, limit)
	case storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		t = a.stepCancel(t.Id, limit)
	case storagev1.TaskKind_TASK_KIND_DELETE_JOBS:
		a.stepDeleteJobs(t, limit)
	case storagev1.TaskKind_TASK_KIND_BACKFILL:
		more = a.stepBackfill(t, c, limit)
	default:
		a.stepRelease(t, limit)
	}
	a.putTask(t)
	return Result{Task: t, More: more && !t.Finished}
}

// row is a copy of a row.
type row struct{ key, value []byte }

// rowsFrom copies up to limit rows of [start, end); next is where the following ones start, nil if there are none.
func rowsFrom(r Reader, start, end []byte, limit int) (rows []row, next []byte) {
	r.Scan(start, end, func(key, value []byte) bool {
		if len(rows) == limit {
			next = bytes.Clone(key)
			return false
		}
		rows = append(rows, row{bytes.Clone(key), bytes.Clone(value)})
		return true
	})
	return rows, next
}

// stepDead processes the next dead letters that existed when the task started. do
// reports whether the step may continue.
func (a *apply) stepDead(t *storagev1.Task, limit int, do func([]byte, *storagev1.Execution) (item Item, more bool)) {
	f := t.Filter
	prefix := scopePrefix(KindDead, f.GetTenant(), f.GetJobId())
	start := prefix
	if len(t.Cursor) > 0 {
		start = t.Cursor
	}
	rows, next := rowsFrom(a.s, start, PrefixEnd(prefix), limit)
	for i, row := range rows {
		id := mustIdent(row.key)
		t.SeenCount++
		e := decodeNamed(row.key, row.value, &id)
		if e.FinishedMs > t.CreatedMs || !matchesDead(f, e) || !inDeadGroup(e, a.deadGroupOf(f)) {
			continue
		}
		item, more := do(row.key, e)
		if item.Refusal == nil {
			t.DoneCount++
		} else if a.meta.Level >= recoveryLevel {
			t.RefusedCount++
		}
		if !more && i+1 < len(rows) {
			next = rows[i+1].key
			break
		}
	}
	t.Cursor, t.Finished = next, next == nil
}

func matchesDead(f *storagev1.Filter, e *storagev1.Execution) bool {
	return (f.GetTenant() == "" || f.Tenant == e.Tenant) &&
		(f.GetQueue() == "" || f.Queue == e.Template.GetQueue()) &&
		(f.GetJobId() == "" || f.JobId == e.JobId) &&
		(f.GetBeforeMs() == 0 || e.FinishedMs < f.BeforeMs) &&
		(f.GetReason() == storagev1.DeadReason_DEAD_REASON_UNSPECIFIED || f.Reason == DeadReason(e)) &&
		strings.Contains(e.Error, f.GetErrorContains())
}

// tenantKinds is the order in which a tenant's rows are removed. No new work appears
// meanwhile: creates are refused, and live executions are cancelled when they are
// touched.
var tenantKinds = [...]byte{KindJob, KindHeld, KindRetrying, KindReady, KindLeased, KindDead, KindEnded}

// stepDeleteTenant removes a tenant's jobs and executions, one kind of row at a time.
// The cursor is the next row's key, or just the next kind.
func (a *apply) stepDeleteTenant(t *storagev1.Task, limit int) {
	if len(t.Cursor) == 0 {
		t.Cursor = tenantKinds[:1]
	}
	tenant := t.Filter.GetTenant()
	if !a.m.tenantGone(tenant) {
		// The tenant was recreated, so the remaining rows belong to the new one.
		t.Finished = true
		return
	}
	kind := t.Cursor[0]
	if kind == KindEnded {
		s := a.s
		if m, ok := s.(meter); ok {
			s = m.State // a deleted tenant is not metered, so its history need not be read
		}
		for _, bucket := range newFinder(a.s, 0).liveBuckets() {
			prefix := appendName(endedBucket(bucket), tenant)
			s.DeleteRange(prefix, PrefixEnd(prefix))
		}
		// Remove blob rows now rather than with their jobs' tombstones.
		blobs := tenantPrefix(KindBlob, tenant)
		s.DeleteRange(blobs, PrefixEnd(blobs))
		t.Cursor, t.Finished = nil, true
		return
	}
	prefix := tenantPrefix(kind, tenant)
	if kind == KindReady || kind == KindLeased {
		// These rows are not ordered by tenant, so all of them must be scanned.
		prefix = []byte{kind}
	}
	start := prefix
	if len(t.Cursor) > 1 {
		start = t.Cursor
	}
	rows, next := rowsFrom(a.s, start, PrefixEnd(prefix), limit)
	for _, row := range rows {
		if a.work >= MaxBatch { // Deleting the jobs wrote many verdicts.
			next = row.key
			break
		}
		t.SeenCount++
		if a.removeOfTenant(tenant, row) {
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
func (a *apply) removeOfTenant(tenant string, row row) bool {
	switch row.key[0] {
	case KindJob:
		_, jobID, _ := parseJobKey(row.key, KindJob)
		j := &storagev1.Job{}
		mustDecode(row.key, row.value, j.UnmarshalVT)
		if j.State == storagev1.JobState_JOB_STATE_DELETED {
			return false
		}
		a.removeJob(tenant, jobID, j, false)
		return true
	case KindRetrying:
		id := mustIdent(row.key)
		row.key = timerIdentKey(retryTime(row.key, row.value), TimerRetry, &id)
	}
	e := readHint(a.s, row.key)
	if e == nil {
		panic(corrupt(row.key))
	}
	if e.Tenant != tenant {
		return false
	}
	if row.key[0] == KindDead {
		a.purge(row.key, e, nil)
		return true
	}
	a.cancel(row.key, e, "")
	return true
}

// beginTask stores a new task, asks the leader to step it, and returns it.
func (a *apply) beginTask(t *storagev1.Task) *storagev1.Task {
	a.putTask(t)
	a.effects.TasksStarted = true
	return t
}
