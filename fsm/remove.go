package fsm

import (
	"bytes"
	"encoding/binary"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// deleteJob replaces a job with a tombstone, cancels its pending executions and asks
// workers to stop its running ones.
func (a *apply) deleteJob(c *storagev1.DeleteJob) Result {
	if r := validJobName(c.Tenant, c.JobId); r != nil {
		return Result{Refusal: r}
	}
	if !isName(c.IdempotencyKey) {
		return Result{Refusal: refuseField("idempotency_key", "malformed")}
	}
	if len(c.Hints) > MaxBatch {
		return Result{Refusal: refuseField("hints", "more than %d", MaxBatch)}
	}
	if first, ok := a.recordedResult(methodDelete, c.Tenant, c.JobId, c.IdempotencyKey, c.Hash, func(*storagev1.IdempotencyRecord) []string {
		return []string{"expected_version"}
	}); ok {
		return first
	}
	key := JobKey(c.Tenant, c.JobId)
	j := getJob(a.s, key)
	if j == nil {
		return Result{Refusal: refuse(NotFound, "no job %q", c.JobId)}
	}
	if j.State == storagev1.JobState_JOB_STATE_DELETED {
		// The job is already deleted. This also covers a retry without an idempotency
		// key.
		if c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version && c.ExpectedVersion != j.Version-1 {
			return Result{Refusal: versionRefusal(j)}
		}
		return Result{Job: a.recordDelete(c, j)}
	}
	if c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version {
		return Result{Refusal: versionRefusal(j)}
	}
	a.removeJob(c.Tenant, c.JobId, j, true)
	// Cancel held executions now. Unlike the others, they would never be touched
	// again, and the leader's hints may miss the newest.
	task := a.releaseHeld(c.Tenant, c.JobId, j, MaxBatch)
	for _, hint := range c.Hints {
		if e := readHint(a.s, hint); e != nil && e.Tenant == c.Tenant && e.JobId == c.JobId && e.Incarnation <= j.Incarnation {
			a.cancel(hint, e, "")
		}
	}
	return Result{Job: a.recordDelete(c, j), Task: task}
}

// recordDelete records a delete's result, even if the job was already deleted, so that
// a retry cannot delete a new job with the same id.
func (a *apply) recordDelete(c *storagev1.DeleteJob, j *storagev1.Job) *storagev1.Job {
	response := jobForResponse(j, nil)
	a.putRecord(methodDelete, c.Tenant, c.JobId, c.IdempotencyKey, &storagev1.IdempotencyRecord{Hash: c.Hash, Job: response})
	return response
}

// removeJob replaces a job with a tombstone and removes its timer. If mark is true, it
// writes a stop marker for the live executions; a waiting one-shot job needs none,
// because its only execution is cancelled here. Queued occurrences are dropped before
// earlier executions end, so that none of them starts.
func (a *apply) removeJob(tenant, jobID string, j *storagev1.Job, mark bool) {
	waitingKey, waiting := findWaiting(a.s, tenant, jobID, j)
	untouched := isOneShot(j) && (waiting != nil || j.Template != nil) && !j.Triggered
	if waiting != nil {
		a.dropWaiting(waitingKey)
	} else {
		waiting = pausedOneShot(jobName{tenant, jobID}, j) // it has no row, but its cancellation is recorded
	}
	if waiting != nil {
		a.putEnded(waiting, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	}
	a.closeDeleted(tenant, jobID, j)
	a.disarm(tenant, jobID, j)
	a.dropPause(tenant, jobID, j)
	name := jobName{tenant, jobID}
	switch {
	case mark && !untouched:
		a.setStop(name, stop{deletedTo: j.Incarnation})
	default:
		// Keep an older incarnation's marker, but end the job's pause.
		a.setStop(name, stop{deletedTo: a.m.stops[name].deletedTo})
	}
	a.putTombstone(tenant, jobID, j)
	a.freePayloads(jobIncarnation{name, j.Incarnation}, nil)
}

// blobBytesPerRow is how much of a payload counts as one row of a step's work.
const blobBytesPerRow = 32 << 10

// freePayloads removes the blob rows of a deleted job, unless it has a dead letter, which
// can be exported with its payload. None of its other executions is delivered again. A
// deleted tenant's blob rows are removed together, by its task.
//
// purged is the key of a dead letter that was just removed, or nil. The search starts there,
// so that a long purge does not pass over the storage engine's tombstones again and again.
func (a *apply) freePayloads(job jobIncarnation, purged []byte) {
	if a.meta.Level < recoveryLevel || a.m.tenantGone(job.tenant) {
		return
	}
	dead := binary.BigEndian.AppendUint64(namedKey(KindDead, job.tenant, job.jobID), job.incarnation)
	hasDeadFrom := func(start []byte) bool {
		key, _ := firstIn(a.s, start, PrefixEnd(dead))
		return key != nil
	}
	if purged != nil && hasDeadFrom(purged) {
		return
	}
	blobs := blobPrefix(job.tenant, job.jobID, job.incarnation)
	key, payload := firstIn(a.s, blobs, PrefixEnd(blobs))
	if a.work += len(payload) / blobBytesPerRow; key != nil && !hasDeadFrom(dead) {
		a.s.DeleteRange(blobs, PrefixEnd(blobs))
	}
}

// putTombstone turns j's row into a tombstone, which serves retries of create and
// delete until it is swept.
func (a *apply) putTombstone(tenant, jobID string, j *storagev1.Job) {
	j.Version++
	j.State = storagev1.JobState_JOB_STATE_DELETED
	j.DeletedMs, j.UpdatedMs = a.meta.ClockMs, a.meta.ClockMs
	queue := eventQueue(j)
	j.Template, j.PauseReason, j.Horizon, j.LiveMs = nil, "", nil, nil
	key := JobKey(tenant, jobID)
	a.s.Set(key, mustEncode(j.MarshalVT()))
	a.putExpiry(j.DeletedMs+recordKeptMS, expireJob, key[1:])
	a.meta.Jobs--
	a.emitJob(storagev1.EventType_EVENT_TYPE_JOB_DELETED, tenant, jobID, j).Queue = queue
}

// cancel cancels e, whose row is at key, or asks its worker to stop. A non-empty
// reason becomes its error. It returns the new state; an execution that has ended is
// unchanged.
func (a *apply) cancel(key []byte, e *storagev1.Execution, reason string) storagev1.ExecutionState {
	id := IdentityOf(e)
	switch key[0] {
	case KindLeased:
		if !e.CancelRequested {
			e.CancelRequested = true
			e.Error = reason
			a.putLease(e)
			a.emit(storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED, e)
			a.effects.Cancels = append(a.effects.Cancels, a.leaseRef(e))
		}
		return storagev1.ExecutionState_EXECUTION_STATE_LEASED
	case KindReady:
		a.dropReady(bytes.Clone(key), false)
	case KindHeld:
		a.dropHeld(key)
	case KindTimer:
		if t, _ := parseTimerKey(key); t.kind == TimerOneShot {
			a.dropWaiting(key)
		} else {
			a.dropRetrying(key, &id)
			a.dropTimer(key)
		}
	default:
		return e.State
	}
	if reason != "" {
		e.Error = reason
	}
	a.putEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	return storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
}

func (a *apply) cancelExecution(c *storagev1.CancelExecution) Result {
	id, err := ParseExecutionID(c.ExecutionId)
	if err != nil {
		return Result{Refusal: refuseField("execution_id", "malformed")}
	}
	e := readHint(a.s, c.Hint)
	if e == nil || IdentityOf(e) != id {
		return Result{Refusal: refuse(Moved, "the execution changed state after it was looked up")}
	}
	state := a.cancel(c.Hint, e, clip(c.Reason))
	item := Item{State: state, CancelRequested: state == storagev1.ExecutionState_EXECUTION_STATE_LEASED}
	switch state {
	case storagev1.ExecutionState_EXECUTION_STATE_CANCELLED, storagev1.ExecutionState_EXECUTION_STATE_LEASED:
	default:
		item.Refusal = refuse(FailedPrecondition, "the execution has ended")
	}
	return Result{Items: []Item{item}}
}

// triggerJob makes one execution of a job now, apart from its schedule. A trigger of a paused job is accepted and held.
func (a *apply) triggerJob(c *storagev1.TriggerJob) Result {
	if r := validJobName(c.Tenant, c.JobId); r != nil {
		return Result{Refusal: r}
	}
	if c.Discriminator == "" || !isName(c.Discriminator) {
		return Result{Refusal: refuseField("discriminator", "malformed")}
	}
	if first, ok := a.recordedResult(methodTrigger, c.Tenant, c.JobId, c.Discriminator, c.Hash, func(*storagev1.IdempotencyRecord) []string {
		return []string{"body"}
	}); ok {
		if first.Refusal == nil {
			first.Items = []Item{{Duplicate: true}}
		}
		return first
	}
	key := JobKey(c.Tenant, c.JobId)
	j := getJob(a.s, key)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return Result{Refusal: refuse(NotFound, "no job %q", c.JobId)}
	}
	if a.m.tenantGone(c.Tenant) {
		return Result{Refusal: refuse(FailedPrecondition, "tenant %q is deleted", c.Tenant)}
	}
	t := a.triggerTemplate(c, j)
	if t == nil {
		return Result{Refusal: refuse(FailedPrecondition, "the one-shot job is in progress; it can be triggered only before it fires or after it ends")}
	}
	if r := a.m.newWork(c.OverQuota, t.Queue); r != nil {
		return Result{Refusal: r}
	}
	if r := strictTriggerRefusal(j); r != nil {
		return Result{Refusal: r}
	}
	strict := isStrict(j)
	if strict {
		j.LiveMs = append(j.LiveMs, a.meta.ClockMs)
	}
	if !j.Triggered || strict {
		j.Triggered = true
		a.s.Set(key, mustEncode(j.MarshalVT()))
	}
	e := &storagev1.Execution{
		Tenant: c.Tenant, JobId: c.JobId, Incarnation: j.Incarnation, JobVersion: j.Version,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER, NominalMs: a.meta.ClockMs, Discriminator: c.Discriminator,
		Template: t, Blocks: strict, Tracked: strict,
	}
	id := ExecutionID(e)
	a.meta.FiredTotal++
	a.markPaused(c.Tenant, c.JobId, j)
	a.admit(e, nil)
	a.putRecord(methodTrigger, c.Tenant, c.JobId, c.Discriminator, &storagev1.IdempotencyRecord{Hash: c.Hash, ExecutionId: id})
	return Result{ExecutionID: id, Items: []Item{{}}}
}

// triggerTemplate returns the template for a triggered execution, or nil while a
// one-shot job's execution is ready, running or waiting for a retry.
func (a *apply) triggerTemplate(c *storagev1.TriggerJob, j *storagev1.Job) *storagev1.Template {
	if t := templateOf(a.s, c.Tenant, c.JobId, j); t != nil {
		return t
	}
	f := newFinder(a.s, maxFindRows)
	id := oneShotIdentity(c.Tenant, c.JobId, j)
	if e, _ := f.dead(&id); e != nil {
		return e.Template
	}
	if e, _ := f.ended(&id); e != nil {
		return e.Template
	}
	return nil
}

func oneShotIdentity(tenant, jobID string, j *storagev1.Job) Identity {
	return scheduledIdentity(tenant, jobID, j, j.Schedule.GetAtMs())
}
