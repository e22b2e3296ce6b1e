package fsm

import (
	"bytes"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// claim leases the ready executions that the dispatcher picked. It skips picks that
// are gone, paused or over a limit.
func (a *apply) claim(c *storagev1.Claim) Result {
	if r := validLease(c.ClaimId, c.LeaseMs); r != nil {
		return Result{Refusal: r}
	}
	if len(c.Picks) > MaxBatch {
		return Result{Refusal: refuseField("picks", "more than %d", MaxBatch)}
	}
	for _, key := range c.Picks {
		if len(key) == 0 || key[0] != KindReady {
			continue
		}
		value, ok := a.s.Get(key)
		if !ok {
			continue
		}
		e := decodeExecution(key, value)
		if a.m.paused(e) || !a.admits(e) {
			continue
		}
		a.dropReady(key, true)
		if a.mayStart(e) {
			a.charge(e)
			a.lease(e, c.ClaimId, c.Worker, c.LeaseMs)
		}
	}
	return Result{}
}

// lease grants e to a worker under the next fencing number. The caller has dropped e's old row.
func (a *apply) lease(e *storagev1.Execution, claimID, worker string, leaseMS int64) {
	if leaseMS == 0 {
		leaseMS = e.Template.GetLeaseMs()
	}
	if leaseMS == 0 {
		leaseMS = defaultLeaseMS
	}
	a.meta.Fencing++
	e.State = storagev1.ExecutionState_EXECUTION_STATE_LEASED
	e.Attempt++
	e.Fencing, e.ClaimId, e.Worker = a.meta.Fencing, claimID, worker
	e.LeasedMs = a.meta.ClockMs
	e.LeaseLengthMs, e.DeadlineMs = leaseMS, a.stamp+leaseMS
	e.CancelRequested = false
	a.startTimeLimits(e)
	start := Activity{Kind: OtherAttemptStarted}
	if e.FirstStartedMs == 0 {
		e.FirstStartedMs = e.LeasedMs
		if e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL { // backfills are late by design
			start = Activity{Kind: FirstAttemptStarted, MS: e.LeasedMs - e.NominalMs - e.OffsetMs}
			a.effects.LatenessMS = append(a.effects.LatenessMS, start.MS)
		}
	}
	a.report(e, start)
	a.putLease(e)
	a.meta.Leased++
	a.m.runs(e, 1)
	a.emit(storagev1.EventType_EVENT_TYPE_LEASED, e)
	a.leases = append(a.leases, e)
	if a.firstFencing == 0 {
		a.firstFencing, a.leaseEndMS = e.Fencing, e.DeadlineMs
	}
	a.lastFencing = e.Fencing
	a.leaseEndMS = min(a.leaseEndMS, e.DeadlineMs)
}

func (a *apply) putLease(e *storagev1.Execution) {
	a.s.Set(LeasedKey(e.Fencing), mustEncode(e.MarshalVT()))
}

// leased returns the execution that is leased under a fencing number; nil when no lease with it is valid.
func (a *apply) leased(fencing uint64, id *Identity) *storagev1.Execution {
	key := LeasedKey(fencing)
	value, ok := a.s.Get(key)
	if !ok {
		return nil
	}
	if e := decodeExecution(key, value); IdentityOf(e) == *id {
		return e
	}
	return nil
}

// heartbeat renews a lease. It changes only the row's deadline; the lease-end timer
// reschedules itself when it fires.
func (a *apply) heartbeat(h *storagev1.Heartbeat) Item {
	id, err := ParseExecutionID(h.ExecutionId)
	switch {
	case err != nil:
		return Item{Refusal: refuseField("execution_id", "malformed")}
	case h.ExtendMs < 0 || h.ExtendMs > maxLeaseMS:
		return Item{Refusal: refuseField("extend", "out of range")}
	case len(h.Progress) > maxProgressBytes:
		return Item{Refusal: refuseField("progress", "more than %d bytes", maxProgressBytes)}
	}
	e := a.leased(h.Fencing, &id)
	if e == nil {
		return a.heartbeatStale(h, &id)
	}
	if a.superseded(e) || a.m.outlivedJob(e) {
		a.cancel(LeasedKey(h.Fencing), e, "")
	}
	if h.ExtendMs != 0 {
		e.LeaseLengthMs = h.ExtendMs
	}
	e.DeadlineMs = a.renewedDeadline(e)
	if h.HasProgress {
		e.Progress = h.Progress
	}
	a.putLease(e)
	return Item{DeadlineMS: e.DeadlineMs, CancelRequested: e.CancelRequested, State: e.State}
}

// outlivedJob reports whether the job or tenant of a leased execution has been deleted. A
// delete finds leases through its hints, which lack those that were granted in the meantime.
func (m *Machine) outlivedJob(e *storagev1.Execution) bool {
	return m.meta.Level >= recoveryLevel && m.stopOf(e) == storagev1.JobState_JOB_STATE_DELETED
}

// heartbeatStale refuses a heartbeat with an invalid token. Each one is recorded as an
// event, which shows when a frozen worker woke up, but is not worth the lookup that a
// row would need. A token that was never granted gets no event.
func (a *apply) heartbeatStale(h *storagev1.Heartbeat, id *Identity) Item {
	a.meta.StaleTotal++
	if h.Fencing != 0 && h.Fencing <= a.meta.Fencing {
		ev := a.newEvent(storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT, id.Tenant, id.JobID, id.Incarnation, 0)
		ev.Kind, ev.NominalMs, ev.Discriminator, ev.Fencing = id.Kind, id.NominalMS, id.Discriminator, h.Fencing
	}
	return Item{Refusal: refuse(FailedPrecondition, "the lease has ended; stop working on this execution")}
}

// endLeases checks the leases granted by one entry. It ends the expired ones as lost
// or timed out, and reschedules the timer for the rest.
func (a *apply) endLeases(t *dueTimer, d *matcher) {
	last, ok := decodeU64(t.value)
	if !ok {
		panic(corrupt(t.key))
	}
	a.s.Delete(t.key)
	left := MaxBatch - a.work
	var expired []*storagev1.Execution
	var firstLive, lastLive, cut uint64
	var nextMS int64
	a.s.Scan(LeasedKey(t.first), LeasedKey(last+1), func(key, value []byte) bool {
		if left == 0 {
			cut, _ = decodeU64(key[1:])
			return false
		}
		left--
		a.work++
		e := decodeExecution(key, bytes.Clone(value))
		end, _ := a.attemptEnd(e)
		if a.stamp >= end {
			expired = append(expired, e)
			return true
		}
		if firstLive == 0 {
			firstLive, nextMS = e.Fencing, end
		}
		lastLive, nextMS = e.Fencing, min(nextMS, end)
		return true
	})
	a.work++
	for _, e := range expired {
		if _, timedOut := a.attemptEnd(e); timedOut {
			a.timeOut(e)
		} else {
			a.lose(e, d)
		}
	}
	if cut != 0 {
		// Leave the remaining leases to the next advance, with a timer that is already
		// due.
		a.putTimer(t.atMS, timerLeaseKey(t.atMS, cut), t.value, TimerLeaseEnd, "")
	}
	if firstLive != 0 {
		nextMS = max(nextMS, a.stamp+leaseEndGrainMS)
		a.putTimer(nextMS, timerLeaseKey(nextMS, firstLive), encodeU64(lastLive), TimerLeaseEnd, "")
	}
}

// leaseEnd returns when a lease expires. A server outage must never expire the lease
// of a live worker, so every lease gets its full duration again after a leader change
// or a stall of the leader.
func (a *apply) leaseEnd(e *storagev1.Execution) int64 {
	return max(e.DeadlineMs, max(a.meta.LeaderSinceMs, a.resumedMS)+e.LeaseLengthMs)
}

// errorLeaseLost is the error of an execution whose last lease expired. It is stored
// in rows, so replicas of different versions must agree on it, and changing it needs a
// new level.
const errorLeaseLost = "lease lost"

// lose ends an expired lease. The attempt counts, and the next one is ready
// immediately, except as lastChanceDelay describes.
func (a *apply) lose(e *storagev1.Execution, d *matcher) {
	a.meta.LostTotal++
	a.emit(storagev1.EventType_EVENT_TYPE_LOST, e)
	at := a.recordAttempt(e, storagev1.Outcome_OUTCOME_LOST, "", 0)
	cancelled, delay := e.CancelRequested, lastChanceDelay(e)
	a.dropLease(e)
	switch {
	case cancelled:
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		a.putEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	case isPoisoned(e):
		a.giveUp(e, at, poisonedError(e))
	case budgetSpent(e):
		a.giveUp(e, at, errorLeaseLost)
	case tooLateToRetry(e, a.stamp+delay):
		a.giveUp(e, at, retryTimeError(e, errorLeaseLost))
	default:
		a.meta.RetriedTotal++
		if delay > 0 {
			a.waitUntil(e, at, a.stamp+delay, storagev1.EventType_EVENT_TYPE_RETRYING)
			return
		}
		a.again(e, at, d)
	}
}

// recordAttempt appends how e's delivery ended, and clears its attempt deadline. The
// first and last attempts are kept; the total is exact.
func (a *apply) recordAttempt(e *storagev1.Execution, outcome storagev1.Outcome, message string, digest uint64) *storagev1.Attempt {
	at := &storagev1.Attempt{
		Number: e.Attempt, Fencing: e.Fencing, Worker: e.Worker, StartedMs: e.LeasedMs, EndedMs: a.meta.ClockMs,
		Outcome: outcome, Error: message, Digest: digest,
	}
	if len(e.Attempts) >= maxKeptAttempts {
		e.Attempts = append(e.Attempts[:maxKeptAttempts/2], e.Attempts[maxKeptAttempts/2+1:]...)
	}
	e.Attempts = append(e.Attempts, at)
	e.AttemptsTotal++
	a.report(e, Activity{Kind: AttemptEnded, Outcome: outcome, MS: at.EndedMs - at.StartedMs})
	e.AttemptDeadlineMs = 0
	return at
}
