package fsm

import (
	"bytes"
	"slices"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A filter task cancels the executions, or deletes the jobs, of one tenant that match a
// filter. It scans one kind of row after another. Its cursor is the key at which the
// scan continues, so the cursor's first byte is the current kind.
//
// When it starts, the task takes an incarnation number of its own. Everything created
// later has a higher one, in Job.incarnation or Execution.created_after. Unlike a time,
// that also orders what happens within one millisecond.

func isFilterTask(kind storagev1.TaskKind) bool {
	return kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS || kind == storagev1.TaskKind_TASK_KIND_DELETE_JOBS
}

// startFilterTask starts a filter task. Repeating the request returns the existing task.
func (a *apply) startFilterTask(c *storagev1.StartTask) Result {
	if r := validFilterTask(c); r != nil {
		return Result{Refusal: r}
	}
	if old := ReadTask(a.s, c.Id); old != nil {
		if fields := filterTaskDifference(c, old); len(fields) > 0 {
			a.meta.ConflictsTotal++
			return Result{Refusal: refuseConflict(fields, "the request id was already used by a different request")}
		}
		return Result{Task: old}
	}
	cancels := c.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS
	if cancels && a.m.cancels.count(c.Filter.Tenant) >= MaxCancelTasks {
		return Result{Refusal: refuse(ResourceExhausted,
			"the tenant already has %d unfinished tasks that cancel executions; try again when one has finished", MaxCancelTasks)}
	}
	a.meta.Incarnation++
	t := &storagev1.Task{
		Id: c.Id, Kind: c.Kind, Filter: c.Filter, DryRun: c.DryRun, Reason: c.Reason, Origin: c.Origin,
		LastIncarnation: a.meta.Incarnation, CreatedMs: a.meta.ClockMs, UpdatedMs: a.meta.ClockMs,
	}
	t.Cursor = scanPrefix(t, scanOrder(t)[0])
	a.m.cacheFilterTask(t.CloneVT())
	return Result{Task: a.beginTask(t)}
}

func (m *Machine) loadFilterTasks(r Reader) {
	for _, t := range Tasks(r) {
		if !t.Finished {
			m.cacheFilterTask(t)
		}
	}
}

func (m *Machine) cacheFilterTask(t *storagev1.Task) {
	switch {
	case t.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		m.cancels.add(t)
	case t.Kind == storagev1.TaskKind_TASK_KIND_DELETE_JOBS && !t.DryRun:
		m.deletes = append(m.deletes, t)
	}
}

// isTargeted reports whether an unfinished task cancels or deletes a one-shot job.
func (m *Machine) isTargeted(tenant, jobID string, j *storagev1.Job) bool {
	targets := func(t *storagev1.Task) bool {
		f := t.Filter
		return !t.DryRun && coversJob(t, tenant, jobID, j.Incarnation) && (f.Queue == "" || f.Queue == j.Queue) && matchesAll(f.Labels, j.Labels)
	}
	return slices.ContainsFunc(m.deletes, targets) || slices.ContainsFunc(m.cancels, func(t *cancelTask) bool { return targets(t.Task) })
}

func validFilterTask(c *storagev1.StartTask) *Refusal {
	f := c.Filter
	tooLong := func(l *storagev1.LabelSelector) bool {
		return len(l.Key) > maxNameBytes || len(l.Value) > maxErrorBytes
	}
	switch {
	case !isID(f.GetTenant()):
		return refuseField("filter.tenant", "missing or malformed")
	case !isName(f.Queue):
		return refuseField("filter.queue", "malformed")
	case !isName(f.IdPrefix):
		return refuseField("filter.id_prefix", "malformed")
	case len(f.Labels) > maxSelectors || slices.ContainsFunc(f.Labels, tooLong):
		return refuseField("filter.label", "has too many labels, or one that is too long")
	case !sameFilter(f, &storagev1.Filter{Tenant: f.Tenant, Queue: f.Queue}):
		return refuseField("filter", "has a field that applies only to dead letters")
	case len(c.Reason) > maxErrorBytes:
		return refuseField("reason", "more than %d bytes", maxErrorBytes)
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
		{"dry_run", c.DryRun == t.DryRun},
		{"reason", c.Reason == t.Reason},
	} {
		if !f.same {
			fields = append(fields, f.name)
		}
	}
	return fields
}

var (
	// cancelOrder starts with running executions, so that their workers stop soonest.
	// Waiting executions are found through their jobs, because the timer index is not
	// ordered by tenant.
	cancelOrder = []byte{KindLeased, KindRetrying, KindHeld, KindReady, KindJob}
	// deleteOrder deletes the jobs and then cancels the executions that they left.
	deleteOrder = []byte{KindJob, KindLeased, KindRetrying, KindHeld, KindReady}
)

// scanOrder returns the kinds of rows that t scans.
func scanOrder(t *storagev1.Task) []byte {
	switch {
	case t.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		return cancelOrder
	case t.DryRun || t.DoneCount == 0:
		return deleteOrder[:1]
	default:
		return deleteOrder
	}
}

// scanPrefix returns the key prefix of the rows of a kind that t scans.
func scanPrefix(t *storagev1.Task, kind byte) []byte {
	switch f := t.Filter; {
	case kind == KindReady && f.Queue != "" && t.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		return ReadyQueuePrefix(f.Queue)
	case kind == KindReady || kind == KindLeased:
		return []byte{kind}
	default:
		return append(tenantPrefix(kind, f.Tenant), f.IdPrefix...)
	}
}

// coversJob reports whether an incarnation of a job is older than t, and has the tenant
// and the id prefix of its filter.
func coversJob(t *storagev1.Task, tenant, jobID string, incarnation uint64) bool {
	return tenant == t.Filter.Tenant && strings.HasPrefix(jobID, t.Filter.IdPrefix) && incarnation <= lastIncarnation(t, tenant, jobID)
}

// rowVisitor is the part of a filter task that depends on its kind.
type rowVisitor interface {
	// wants reports whether a row is worth a visit. It reads no other row, and does not
	// keep its arguments.
	wants(key, value []byte) bool
	// visit handles a wanted row, which an earlier visit may have changed.
	visit(key []byte)
}

// scanRows advances t by up to limit visits. It passes over up to maxFindRows unwanted
// rows as well, so that it overtakes the new rows that traffic adds ahead of its cursor.
func (a *apply) scanRows(t *storagev1.Task, limit int, v rowVisitor) {
	hasBudget := func() bool { return a.work < MaxBatch && a.searched < maxFindRows }
	for skips := maxFindRows; !t.Finished && limit > 0 && skips > 0 && hasBudget(); {
		kind := t.Cursor[0]
		var wanted [][]byte
		var next []byte
		a.s.Scan(t.Cursor, PrefixEnd(scanPrefix(t, kind)), func(key, value []byte) bool {
			switch {
			case len(wanted) == limit || skips == 0:
				next = bytes.Clone(key)
			case v.wants(key, value):
				wanted = append(wanted, bytes.Clone(key))
			default:
				skips--
			}
			return next == nil
		})
		limit -= len(wanted)
		for _, key := range wanted {
			if !hasBudget() {
				next = key
				break
			}
			a.work++
			v.visit(key)
		}
		order := scanOrder(t)
		if rest := order[bytes.IndexByte(order, kind)+1:]; next == nil && len(rest) > 0 {
			next = scanPrefix(t, rest[0])
		}
		t.Cursor, t.Finished = next, next == nil
	}
}

// peekLive decodes a leased, retrying, held or ready row. For a retrying row, which only
// points to the execution, it returns just the names and the incarnation. The result
// shares memory with value.
func peekLive(key, value []byte) *storagev1.Execution {
	if key[0] == KindLeased || key[0] == KindReady {
		return decodeExecution(key, value)
	}
	id := mustIdent(key)
	if key[0] == KindRetrying {
		return &storagev1.Execution{Tenant: id.Tenant, JobId: id.JobID, Incarnation: id.Incarnation}
	}
	return decodeNamed(key, value, &id)
}

// readLive returns the execution of a leased, retrying, held or ready row, and the key
// that it is stored at. It returns nil if the row is gone.
func readLive(r Reader, key []byte) (e *storagev1.Execution, at []byte) {
	if key[0] == KindRetrying {
		id, _ := parseIdentKey(key, KindRetrying)
		return newFinder(r, 0).retrying(&id)
	}
	return readHint(r, key), key
}

// decodeJobRow decodes a job's row. The job shares memory with value.
func decodeJobRow(key, value []byte) (jobName, *storagev1.Job) {
	tenant, jobID, ok := parseJobKey(key, KindJob)
	j := &storagev1.Job{}
	if !ok || j.UnmarshalVTUnsafe(value) != nil {
		panic(corrupt(key))
	}
	return jobName{tenant, jobID}, j
}
