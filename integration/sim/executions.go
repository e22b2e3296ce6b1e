package sim

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// granted records new leases with their deadlines and durations.
func (in *entry) granted(leases []*storagev1.Execution) {
	for _, e := range leases {
		in.s.leases[e.Fencing] = &lease{
			deadline: e.DeadlineMs, length: e.LeaseLengthMs, claimID: e.ClaimId, limited: in.limited(e),
			leasedMS: e.LeasedMs, timeoutAt: in.attemptDeadline(e), graceStartMS: in.s.since, isPrefetched: e.Prefetched,
		}
		in.checkPrefetch(e)
		in.checkMaxAttempts(e)
		in.checkOnlyLease(e)
		in.checkOverlap(e)
		in.c.claims.grant(e.ClaimId, leaseOf(e))
	}
}

// stopped checks S5: no execution is leased while its queue, tenant or job is paused. It skips entries that may pause or
// resume something, because their leases may have been granted before or after the change.
func (in *entry) stopped(e *storagev1.Entry, r rows.Reader, leases []*storagev1.Execution) {
	for _, cmd := range e.Commands {
		if cmd.PutQueue != nil || cmd.PutTenant != nil || cmd.UpdateJob != nil {
			return
		}
	}
	for _, x := range leases {
		j := rows.ReadJob(r, x.Tenant, x.JobId)
		isPaused := j != nil && j.Incarnation == x.Incarnation && j.State == storagev1.JobState_JOB_STATE_PAUSED
		if isPaused || settings.QueuePaused(settings.ReadQueue(r, x.Template.GetQueue())) ||
			settings.TenantPaused(settings.ReadTenant(r, x.Tenant)) {
			in.c.fail("S5: shard %d: %s is leased under %d, and is paused", in.shard, keys.ExecutionID(x), x.Fencing)
		}
	}
}

func (in *entry) extended(h *storagev1.Heartbeat, item result.Item) {
	l := in.s.leases[h.Fencing]
	if item.Refusal != nil {
		return
	}
	if l == nil {
		in.c.fail("S2: shard %d: a heartbeat under token %d, which is not live, was accepted", in.shard, h.Fencing)
		return
	}
	id, _ := keys.ParseExecutionID(h.ExecutionId) // it was accepted
	if j := in.s.jobs[id.JobID]; (j.deleted || j.incarnation > id.Incarnation) && !item.CancelRequested {
		in.c.fail("shard %d: the worker of %s was not told that its job is deleted", in.shard, id)
	}
	l.workerEnforces = l.workerEnforces || h.WorkerEnforcesTimeout
	in.extendedWithinTimeout(l, item.DeadlineMS)
	l.deadline = max(l.deadline, item.DeadlineMS)
}

func identityOf(ev *storagev1.Event) keys.Identity {
	return keys.Identity{
		Tenant: ev.Tenant, JobID: ev.JobId, Incarnation: ev.Incarnation, Kind: ev.Kind, NominalMS: ev.NominalMs,
		Discriminator: ev.Discriminator,
	}
}

// event updates the model with one event.
func (in *entry) event(ev *storagev1.Event) {
	in.c.logf("shard %d, entry %d: %v", in.shard, in.number, ev)
	in.requireOwner(ev)
	in.changed(ev)
	in.taskEvent(ev)
	in.trackJob(ev)
	in.sequenceEvent(ev)
	in.workflowEvent(ev)
	in.journalEvent(ev)
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_REQUEUED, storagev1.EventType_EVENT_TYPE_PURGED:
		if !isStep(ev.Kind) {
			in.leftDeadLetters(ev)
		}
		return
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD, storagev1.EventType_EVENT_TYPE_LEASED,
		storagev1.EventType_EVENT_TYPE_RETRYING, storagev1.EventType_EVENT_TYPE_SNOOZED,
		storagev1.EventType_EVENT_TYPE_RELEASED, storagev1.EventType_EVENT_TYPE_LOST, storagev1.EventType_EVENT_TYPE_TIMED_OUT,
		storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED, storagev1.EventType_EVENT_TYPE_BLOCKED, storagev1.EventType_EVENT_TYPE_RUNNING,
		storagev1.EventType_EVENT_TYPE_STEP_FAILED:
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED,
		storagev1.EventType_EVENT_TYPE_CANCELLED, storagev1.EventType_EVENT_TYPE_EXPIRED, storagev1.EventType_EVENT_TYPE_SKIPPED:
		if ev.Count > 0 {
			in.passed(ev) // a range of occurrences without executions
			return
		}
	default:
		return
	}
	id := identityOf(ev)
	x := in.s.executions[id]
	if x == nil {
		x = &execution{createdIn: in.number}
		if j := in.s.jobs[id.JobID]; j != nil && j.incarnation == id.Incarnation && id.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
			j.run = x
			in.checkMissed(j, ev)
		}
		in.s.executions[id] = x
		in.accepted(id)
		in.c.note(uint64(in.shard), uint64(id.NominalMS), uint64(ev.Type))
	}
	in.transition(id, x, ev)
}

// leftDeadLetters checks S1: only a dead letter is requeued or purged.
func (in *entry) leftDeadLetters(ev *storagev1.Event) {
	switch x := in.s.executions[identityOf(ev)]; {
	case x == nil || x.ended != storagev1.EventType_EVENT_TYPE_DEAD && x.ended != storagev1.EventType_EVENT_TYPE_POISONED:
		in.c.fail("S1: shard %d: %s of %s, which is not a dead letter", in.shard, ev.Type, identityOf(ev))
	case ev.Type == storagev1.EventType_EVENT_TYPE_PURGED:
		x.ended = ev.Type
	default:
		in.c.count(Requeued)
		x.ended, x.cancelRequested = 0, false
	}
}

// transition checks S1 and S2: the event is allowed in the execution's current state.
func (in *entry) transition(id keys.Identity, x *execution, ev *storagev1.Event) {
	if x.ended != 0 {
		in.c.fail("S1: shard %d: %s after %s of %s", in.shard, ev.Type, x.ended, id)
		return
	}
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD:
		in.due(id, x)
		if x.token != 0 {
			in.completed(id, x) // the worker asked for an immediate retry
		}
	case storagev1.EventType_EVENT_TYPE_BLOCKED, storagev1.EventType_EVENT_TYPE_RUNNING:
		in.due(id, x)
	case storagev1.EventType_EVENT_TYPE_LEASED:
		in.due(id, x)
		in.followsPredecessor(in.s.jobs[ev.JobId])
		if x.token != 0 {
			in.c.fail("S2: shard %d: %s is leased under %d while %d is live", in.shard, id, ev.Fencing, x.token)
		}
		if ev.Fencing <= in.s.fencing {
			in.c.fail("S2: shard %d: token %d of %s comes after %d", in.shard, ev.Fencing, id, in.s.fencing)
		}
		x.token, in.s.fencing = ev.Fencing, ev.Fencing
		x.startedIn, x.leasedIn = cmp.Or(x.startedIn, in.number), in.number
		in.c.count(Leased)
		if in.s.leases[ev.Fencing] == nil {
			in.c.fail("S2: shard %d: lease %d of %s was given to nobody", in.shard, ev.Fencing, id)
			return
		}
		in.began(in.s.leases[ev.Fencing])
	case storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED:
		x.cancelRequested = true
	case storagev1.EventType_EVENT_TYPE_TIMED_OUT:
		in.timedOut(id, x)
	case storagev1.EventType_EVENT_TYPE_LOST, storagev1.EventType_EVENT_TYPE_RELEASED:
		switch {
		case in.s.quarantined: // A release ends the old cluster's leases, whatever their deadlines.
			in.endLease(x)
		case ev.Type == storagev1.EventType_EVENT_TYPE_LOST:
			in.lost(id, x)
		default:
			in.completed(id, x)
		}
	default:
		if x.token != 0 {
			in.completed(id, x)
		} else if ev.Type == storagev1.EventType_EVENT_TYPE_SNOOZED { // after RELEASED
			in.c.count(waitedForUpgrade)
		}
		if ev.Type != storagev1.EventType_EVENT_TYPE_RETRYING && ev.Type != storagev1.EventType_EVENT_TYPE_SNOOZED {
			x.ended, x.endedIn = ev.Type, in.number
		}
	}
}

// due checks that a scheduled execution does not start early by the true clock, allowing for the maximum clock error.
func (in *entry) due(id keys.Identity, x *execution) {
	if x.due || id.Kind != storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
		return
	}
	x.due = true
	if in.c.trueMS()+clockLimit/millisecond < id.NominalMS {
		in.c.fail("shard %d: %s fired early, at %d", in.shard, id, in.c.trueMS())
	}
}

// lost checks that a lease did not expire early. A new leadership restarts the lease duration, and a leader that resumes from a
// stall waits as long as the stall lasted, up to one lease duration, unless the lease was overdue already. It also checks C1.
func (in *entry) lost(id keys.Identity, x *execution) {
	l := in.s.leases[x.token]
	if l == nil {
		in.c.fail("S2: shard %d: %s lost a lease that it did not have", in.shard, id)
		return
	}
	if l.isPrefetched && l.timeoutAt != 0 && l.timeoutAt <= max(l.deadline, l.graceStartMS+l.length) {
		in.timedOut(id, x) // it is recorded as lost, because it may never have started
		return
	}
	if end := max(l.deadline, l.graceStartMS+l.length); in.stampMS < end {
		in.c.fail("shard %d: the lease of %s was lost at %d, %d ms before its end; its leadership began at %d",
			in.shard, id, in.stampMS, end-in.stampMS, in.s.since)
	}
	for _, still := range in.s.standstills {
		if in.wasOverdue(l, still.beganMS()) {
			continue
		}
		if still.term == in.term && still.resumedMS <= in.stampMS && in.stampMS < min(still.untilMS, still.resumedMS+l.length) {
			in.c.fail("shard %d: the lease of %s was lost %d ms after a standstill", in.shard, id, in.stampMS-still.resumedMS)
		}
	}
	if in.c.claims.stranded(l.claimID, leaseID{keys.Slot(id.Tenant, id.JobID), x.token}) {
		in.c.fail("C1: shard %d: lease %d of %s reached no worker: %s was answered without it", in.shard, x.token, id, l.claimID)
	}
	if in.c.isUndisturbed() {
		in.c.fail("H3: shard %d: the lease of %s was lost", in.shard, id)
	}
	in.c.count(LeaseLost)
	in.endLease(x)
}

// completed ends a lease, and checks that the entry holds a completion with the lease's fencing token.
func (in *entry) completed(id keys.Identity, x *execution) {
	if !in.tokens[x.token] {
		in.c.fail("S2: shard %d: %s was ended under token %d, which no completion carried", in.shard, id, x.token)
	}
	in.c.count(Completed)
	in.endLease(x)
}

func (in *entry) endLease(x *execution) {
	if l := in.s.leases[x.token]; l != nil {
		in.ended(l)
	}
	delete(in.s.leases, x.token)
	x.token = 0
}
