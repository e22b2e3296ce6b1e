package fsm

import (
	"bytes"
	"fmt"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// MaxBackfill limits the occurrences of one backfill. MaxBackfillInTurn is the
	// limit for a sequential backfill, whose row lists all that are pending.
	MaxBackfill       = 100_000
	MaxBackfillInTurn = 1000
	// backfillKeptMS is how long a finished backfill is kept, so that repeating it
	// creates nothing. It is as long as its executions can be kept.
	backfillKeptMS = maxRetentionMS
)

// BackfillTaskID returns the task id of a backfill of one incarnation of a job.
func BackfillTaskID(tenant, jobID string, incarnation uint64, id string) string {
	return fmt.Sprintf("backfill~%s~%s~%d~%s", tenant, jobID, incarnation, id)
}

// ReadTask returns the task with the given id, or nil.
func ReadTask(r Reader, id string) *storagev1.Task {
	return getRow[storagev1.Task](r, TaskKey(id))
}

// startBackfill starts a backfill of a recurring job's occurrences in a time range. It
// uses the job's current schedule, and each execution gets the job's settings at the
// time it is created. Repeating the request returns the existing task.
func (a *apply) startBackfill(c *storagev1.StartBackfill) Result {
	if r := a.validBackfill(c); r != nil {
		return Result{Refusal: r}
	}
	j := ReadJob(a.s, c.Tenant, c.JobId)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || a.m.tenantGone(c.Tenant) {
		return Result{Refusal: refuse(NotFound, "no job %q", c.JobId)}
	}
	id := BackfillTaskID(c.Tenant, c.JobId, j.Incarnation, c.Id)
	if old := ReadTask(a.s, id); old != nil {
		if bytes.Equal(old.Backfill.GetHash(), c.Hash) {
			a.meta.DuplicatesTotal++
			return Result{Task: old}
		}
		a.meta.ConflictsTotal++
		return Result{Refusal: refuseConflict(backfillDifference(c, old.Backfill), "backfill %q already exists with different parameters", c.Id)}
	}
	switch {
	case isOneShot(j):
		return Result{Refusal: refuse(FailedPrecondition, "a one-shot job cannot be backfilled; trigger it instead")}
	case j.Schedule.Cron != nil && c.ExpectedVersion != j.Version:
		return Result{Refusal: refuse(Moved, "the job is at version %d", j.Version)}
	}
	if r := a.m.newWork(c.OverQuota, j.Template.GetQueue()); r != nil {
		return Result{Refusal: r}
	}
	if e := j.Schedule.Every; e != nil {
		if n := CountEvery(e, c.FromMs-1, c.ToMs); n > uint64(c.Max) {
			return Result{Refusal: refuseField("max_occurrences", "is %d, and the range has %d", c.Max, n)}
		}
	}
	t := &storagev1.Task{
		Id: id, Kind: storagev1.TaskKind_TASK_KIND_BACKFILL, Filter: &storagev1.Filter{Tenant: c.Tenant, JobId: c.JobId},
		CreatedMs: a.meta.ClockMs, UpdatedMs: a.meta.ClockMs,
		Origin: a.storedOrigin(&storagev1.Origin{RequestId: a.command.RequestId, TraceId: a.command.TraceId, Actor: a.command.Actor}),
		Backfill: &storagev1.Backfill{
			Id: c.Id, Hash: c.Hash, Incarnation: j.Incarnation, Schedule: j.Schedule, FromMs: c.FromMs, ToMs: c.ToMs, Max: c.Max,
			InTurn: c.InTurn, HasPriority: c.HasPriority, Priority: c.Priority, HandedMs: c.FromMs - 1,
		},
	}
	return Result{Task: a.beginTask(t)}
}

func (a *apply) validBackfill(c *storagev1.StartBackfill) *Refusal {
	if r := validJobName(c.Tenant, c.JobId); r != nil {
		return r
	}
	most := uint32(MaxBackfill)
	if c.InTurn {
		most = MaxBackfillInTurn
	}
	switch {
	case !isID(c.Id):
		return refuseField("backfill_id", "malformed")
	case len(c.Hash) == 0:
		return refuseField("hash", "missing")
	case !isInstant(c.FromMs) || c.FromMs > c.ToMs:
		return refuseField("from", "out of range")
	case c.ToMs > a.stamp:
		return refuseField("to", "is in the future")
	case c.Max == 0 || c.Max > most:
		return refuseField("max_occurrences", "is %d; it must be 1 to %d", c.Max, most)
	case c.Priority > maxPriority:
		return refuseField("priority", "more than %d", maxPriority)
	}
	return nil
}

func backfillDifference(c *storagev1.StartBackfill, b *storagev1.Backfill) (fields []string) {
	for _, f := range [...]struct {
		name string
		same bool
	}{
		{"from", c.FromMs == b.FromMs}, {"to", c.ToMs == b.ToMs}, {"max_occurrences", c.Max == b.Max}, {"overlap", c.InTurn == b.InTurn},
		{"priority", c.HasPriority == b.HasPriority && c.Priority == b.Priority},
	} {
		if !f.same {
			fields = append(fields, f.name)
		}
	}
	return fields
}

// cancelBackfill stops a backfill from creating further executions.
func (a *apply) cancelBackfill(c *storagev1.CancelBackfill) Result {
	if r := validJobName(c.Tenant, c.JobId); r != nil {
		return Result{Refusal: r}
	}
	j := ReadJob(a.s, c.Tenant, c.JobId)
	t := ReadTask(a.s, BackfillTaskID(c.Tenant, c.JobId, j.GetIncarnation(), c.Id))
	if j == nil || t == nil {
		return Result{Refusal: refuse(NotFound, "no backfill %q of job %q", c.Id, c.JobId)}
	}
	if !t.Finished {
		t.UpdatedMs = a.meta.ClockMs
		t.Backfill.Cancelled = true
		endBackfill(t)
		a.putTask(t)
	}
	return Result{Task: t}
}

func endBackfill(t *storagev1.Task) {
	t.Backfill.PendingMs, t.Finished = nil, true
}

// stepBackfill processes up to limit further occurrences. They are computed here for
// an interval schedule and supplied by the leader's expander for a cron schedule. A
// step that does not continue from the previous one is ignored. more reports whether
// occurrences remain.
func (a *apply) stepBackfill(t *storagev1.Task, c *storagev1.StepTask, limit int) (more bool) {
	b := t.Backfill
	instants, handedMS := c.InstantsMs, c.ToMs
	if b.HandedMs >= b.ToMs {
		return false
	}
	if b.Schedule.Every != nil {
		instants, handedMS = gridAfter(b.Schedule.Every, b.HandedMs, b.ToMs, limit)
	} else if !continuesBackfill(b, c, limit) {
		return true
	}
	j := a.backfillJob(t)
	if j == nil || t.SeenCount+uint64(len(instants)) > uint64(b.Max) {
		// The job is gone, or the occurrences were counted with different time zone
		// data and now exceed the maximum.
		endBackfill(t)
		return false
	}
	b.HandedMs = handedMS
	t.SeenCount += uint64(len(instants))
	if b.InTurn {
		b.PendingMs = append(b.PendingMs, instants...)
	} else {
		for _, at := range instants {
			a.makeBackfill(t, j, at)
		}
	}
	a.advanceBackfill(t, j)
	return b.HandedMs < b.ToMs && !t.Finished
}

// continuesBackfill reports whether a step supplies the backfill's next occurrences.
func continuesBackfill(b *storagev1.Backfill, c *storagev1.StepTask, limit int) bool {
	if c.FromMs != b.HandedMs || c.ToMs <= c.FromMs || c.ToMs > b.ToMs || len(c.InstantsMs) > limit {
		return false
	}
	last := c.FromMs
	for _, at := range c.InstantsMs {
		if at <= last || at > c.ToMs {
			return false
		}
		last = at
	}
	return true
}

// gridAfter returns up to limit occurrences of e in (after, to], and the time up to
// which that list is complete.
func gridAfter(e *storagev1.Every, after, to int64, limit int) (instants []int64, handedMS int64) {
	for at, ok := gridFrom(e, after+1); ok && at <= to; at, ok = gridFrom(e, at+1) {
		if len(instants) == limit {
			return instants, instants[limit-1]
		}
		instants = append(instants, at)
	}
	return instants, to
}

// backfillJob is the job of a backfill; nil when it is gone.
func (a *apply) backfillJob(t *storagev1.Task) *storagev1.Job {
	f := t.Filter
	if a.m.tenantGone(f.GetTenant()) {
		return nil
	}
	j := ReadJob(a.s, f.GetTenant(), f.GetJobId())
	if a.hasJobFeatures() {
		// A task can cancel a backfill's execution in the middle of resuming the job,
		// whose stored row still says that it is paused.
		j = a.currentJob(f.GetTenant(), f.GetJobId())
	}
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || j.Incarnation != t.Backfill.Incarnation {
		return nil
	}
	return j
}

// advanceBackfill starts the next execution of a sequential backfill if none is live,
// and finishes the task when all have been created.
func (a *apply) advanceBackfill(t *storagev1.Task, j *storagev1.Job) {
	b := t.Backfill
	if len(b.PendingMs) > 0 && b.LiveMs == 0 {
		next := b.PendingMs[0]
		b.PendingMs, b.LiveMs = b.PendingMs[1:], next
		a.makeBackfill(t, j, next)
	}
	if b.HandedMs >= b.ToMs && len(b.PendingMs) == 0 {
		endBackfill(t)
	}
}

// makeBackfill creates the execution for one occurrence. A backfill has its own
// fairness key, so that its old occurrences do not go ahead of current work, and has
// no start deadline.
func (a *apply) makeBackfill(t *storagev1.Task, j *storagev1.Job, nominal int64) {
	b := t.Backfill
	template := j.Template.CloneVT()
	template.FairnessKey, template.StartDeadlineMs = "backfill:"+b.Id, 0
	if b.HasPriority {
		template.Priority = b.Priority
	}
	t.DoneCount++
	a.meta.FiredTotal++
	a.markPaused(t.Filter.GetTenant(), t.Filter.GetJobId(), j)
	a.work++
	a.admit(&storagev1.Execution{
		Tenant: t.Filter.GetTenant(), JobId: t.Filter.GetJobId(), Incarnation: j.Incarnation, JobVersion: j.Version,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL, NominalMs: nominal, Discriminator: b.Id, Template: template,
		Tracked: b.InTurn,
	}, nil)
}

// backfilled continues a sequential backfill after e has ended.
func (a *apply) backfilled(e *storagev1.Execution) {
	t := ReadTask(a.s, BackfillTaskID(e.Tenant, e.JobId, e.Incarnation, e.Discriminator))
	if t == nil || t.Finished || t.Backfill.GetLiveMs() != e.NominalMs {
		return
	}
	t.UpdatedMs = a.meta.ClockMs
	t.Backfill.LiveMs = 0
	if j := a.backfillJob(t); j != nil {
		a.advanceBackfill(t, j)
	} else {
		endBackfill(t)
	}
	a.putTask(t)
}

// taskKeptMS is how long a task is kept after its end.
func taskKeptMS(t *storagev1.Task) int64 {
	if t.Kind == storagev1.TaskKind_TASK_KIND_BACKFILL {
		return backfillKeptMS
	}
	return recordKeptMS
}
