package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// retryExecution ends an execution's backoff or snooze. One that is ready or running is
// unchanged, but its idempotency key is still recorded, because the execution may be
// backing off again by the time the request is repeated.
func (a *apply) retryExecution(c *storagev1.RetryExecution) Result {
	id, err := ParseExecutionID(c.ExecutionId)
	switch {
	case err != nil:
		return Result{Refusal: refuseField("execution_id", "malformed")}
	case !isName(c.IdempotencyKey):
		return Result{Refusal: refuseField("idempotency_key", "malformed")}
	}
	if first, ok := a.recordedResult(methodRetryNow, id.Tenant, id.JobID, c.IdempotencyKey, retryHash(&id),
		func(*storagev1.IdempotencyRecord) []string { return []string{"id"} }); ok {
		return first
	}
	e := readHint(a.s, c.Hint)
	if e == nil || IdentityOf(e) != id {
		return Result{Refusal: refuse(Moved, "the execution changed state after it was looked up")}
	}
	if r := retryRefusal(e); r != nil {
		return Result{Refusal: r}
	}
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_RETRYING {
		a.dropRetrying(c.Hint, &id)
		a.admit(e, nil)
	}
	if !a.m.tenantGone(id.Tenant) {
		result := e.CloneVT()
		result.Template.Payload, result.Template.Headers = nil, nil
		a.putRecord(methodRetryNow, id.Tenant, id.JobID, c.IdempotencyKey, &storagev1.IdempotencyRecord{Hash: retryHash(&id), Execution: result})
	}
	return Result{}
}

// retryHash identifies a RetryExecution among those that share an idempotency key.
func retryHash(id *Identity) []byte { return encodeU64(identityHash(id)) }

// retryRefusal refuses an execution that has no next attempt to bring forward.
func retryRefusal(e *storagev1.Execution) *Refusal {
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_RETRYING, storagev1.ExecutionState_EXECUTION_STATE_READY,
		storagev1.ExecutionState_EXECUTION_STATE_LEASED:
		return nil
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		return refuse(FailedPrecondition, "the execution has not run yet; to run it now, reschedule its job with 'carillon jobs update --in 0s'")
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		return refuse(FailedPrecondition, "the execution is a dead letter; run it again with 'carillon dead-letters requeue'")
	default:
		return refuse(FailedPrecondition, "the execution has ended; run its job again with 'carillon jobs trigger'")
	}
}

// RetryResult returns the execution as the RetryExecution with this idempotency key
// left it, or nil if the key has not been used for that execution.
func RetryResult(r Reader, id Identity, idempotencyKey string) *storagev1.Execution {
	e := getRow[storagev1.IdempotencyRecord](r, recordKey(methodRetryNow, id.Tenant, id.JobID, idempotencyKey)).GetExecution()
	if e == nil || IdentityOf(e) != id {
		return nil
	}
	return e
}

// PausedExecution reports whether a pause of its job, its queue or its tenant, or a
// pause rule, keeps an execution from starting.
func PausedExecution(r Reader, e *storagev1.Execution) bool {
	j := ReadJob(r, e.Tenant, e.JobId)
	return j.GetState() == storagev1.JobState_JOB_STATE_PAUSED ||
		len(NewStops(r, e.Tenant).Of(&storagev1.Job{Template: e.Template, Labels: j.GetLabels()})) > 0
}
