package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// FireOneShot admits a one-shot job's execution, unless its catch-up policy skips it.
func (s *Starter) FireOneShot(t *txn.DueTimer, d *Matcher) {
	s.Tx.Work++
	s.Executions.DropWaiting(t.Key)
	e := t.Execution()
	nowMS := s.Tx.MissedClockMS()
	if e.Late { // in a waiting row, this means that a deferral does not apply; see Tx.IsMissedDespiteDeferral
		nowMS, e.Late = s.Tx.Stamp, false
	}
	isMissed := nowMS-e.NominalMs > bound.MissedAfterMS
	if isMissed && s.skipMissed(e, nowMS) {
		return
	}
	s.Tx.Meta.FiredTotal++
	if isMissed {
		e.Late = true
		s.Tx.Meta.LateTotal++
	}
	s.Admit(e, d)
}

// skipMissed skips a missed one-shot job if its catch-up policy requires that, and
// reports whether it did.
func (s *Starter) skipMissed(e *storagev1.Execution, nowMS int64) bool {
	key := keys.Job(e.Tenant, e.JobId)
	j := rows.JobAt(s.Tx, key)
	if j == nil || j.Incarnation != e.Incarnation {
		panic(keys.Corrupt(key))
	}
	if !series.SkipsMissed(j, e.NominalMs, nowMS) {
		return false
	}
	j.State = storagev1.JobState_JOB_STATE_EXHAUSTED
	s.Tx.PutJob(key, j)
	series.CountSkipped(s.Tx.Meta, series.WhySkippedMissed, 1)
	s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_SKIPPED)
	return true
}

// FireRetry admits an execution whose backoff or snooze has ended.
func (s *Starter) FireRetry(t *txn.DueTimer, d *Matcher) {
	s.Tx.Work++
	e := t.Execution()
	s.Executions.DropRetrying(t.Key, e)
	s.Admit(e, d)
}

// RetryNow ends an execution's backoff or snooze. One that is ready or running is
// unchanged, but its idempotency key is still recorded, because the execution may be
// backing off again by the time the request is repeated.
func (s *Starter) RetryNow(c *storagev1.RetryExecution) result.Result {
	id, err := s.Tx.ParseExecutionID(c.ExecutionId)
	switch {
	case err != nil:
		return result.Result{Refusal: result.Invalid("execution_id", "malformed")}
	case !bound.IsName(c.IdempotencyKey):
		return result.Result{Refusal: result.Invalid("idempotency_key", "malformed")}
	}
	if first, ok := s.Records.Replay(keys.MethodRetryNow, id.Tenant, id.JobID, c.IdempotencyKey, retryHash(&id),
		func(*storagev1.IdempotencyRecord) []string { return []string{"id"} }); ok {
		return first
	}
	e := rows.ExecutionAt(s.Tx, c.Hint)
	if e == nil || keys.IdentityOf(e) != id {
		return result.Result{Refusal: result.Refuse(result.Moved, "the execution changed state after it was looked up")}
	}
	if r := retryRefusal(e); r != nil {
		return result.Result{Refusal: r}
	}
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_RETRYING {
		s.Resume(c.Hint, e)
	}
	if !s.Settings.TenantGone(id.Tenant) {
		result := e.CloneVT()
		result.Template.Payload, result.Template.Headers, result.ShortLog = nil, nil, nil
		s.Records.Put(keys.MethodRetryNow, id.Tenant, id.JobID, c.IdempotencyKey,
			&storagev1.IdempotencyRecord{Hash: retryHash(&id), Execution: result})
	}
	return result.Result{}
}

// retryHash identifies a RetryExecution among those that share an idempotency key.
func retryHash(id *keys.Identity) []byte { return rows.EncodeU64(keys.IdentityHash(id)) }

// retryRefusal refuses an execution that has no next attempt to bring forward.
func retryRefusal(e *storagev1.Execution) *result.Refusal {
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_RETRYING, storagev1.ExecutionState_EXECUTION_STATE_READY,
		storagev1.ExecutionState_EXECUTION_STATE_LEASED:
		return nil
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		return result.Refuse(result.FailedPrecondition,
			"the execution has not run yet; to run it now, reschedule its job with 'carillon jobs update --in 0s'")
	case storagev1.ExecutionState_EXECUTION_STATE_BLOCKED:
		if e.ExtraRun {
			return result.Refuse(result.FailedPrecondition, "the execution waits for another run of its job; see 'carillon jobs explain'")
		}
		return result.Refuse(result.FailedPrecondition,
			"the execution waits for an earlier job of its sequence or debounce key; see 'carillon jobs explain'")
	case storagev1.ExecutionState_EXECUTION_STATE_RUNNING:
		return result.Refuse(result.FailedPrecondition, "the execution is a workflow run; retry one of those that 'carillon executions steps' lists")
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		if rows.IsStep(e) {
			return result.Refuse(result.FailedPrecondition, "the step has failed; when its run has finished, resume that with 'carillon dead-letters requeue'")
		}
		return result.Refuse(result.FailedPrecondition, "the execution is a dead letter; run it again with 'carillon dead-letters requeue'")
	default:
		return result.Refuse(result.FailedPrecondition, "the execution has ended; run its job again with 'carillon jobs trigger'")
	}
}
