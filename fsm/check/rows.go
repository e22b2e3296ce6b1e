package check

import (
	"bytes"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (c *checker) settingsRow(key, value []byte) {
	s, ok := settings.Decode(key, value)
	p := s.Pause()
	k := keys.Read(key, keys.KindSettings)
	if k.Byte(); !ok || k.Name() != p.Name || !k.End() {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	c.settings.Put(p.Name, s)
	if timer := p.TimerKey(); timer != nil && !c.has(timer) {
		c.fail(RuleTimer, key, "there is no timer at %d for the end of the pause", p.UntilMS)
	}
}

// permitRow checks that a permit row can be decoded, and that a fairness key's bucket
// has an expiry row.
func (c *checker) permitRow(key, value []byte) {
	k := keys.Read(key, keys.KindPermit)
	var row interface{ UnmarshalVT([]byte) error }
	switch k.Byte() {
	case keys.PermitOwn:
		row = &storagev1.Permits{}
	case keys.PermitGrants:
		row = &storagev1.Grants{}
	case keys.PermitUsage:
		row = &storagev1.Usage{}
		if settings.QuotaOf(c.settings.Tenants[k.Name()]) == nil {
			c.fail(RuleRow, key, "the usage row belongs to a tenant that has no quota")
		}
	case keys.PermitBucket:
		row = &storagev1.Bucket{}
		if !c.buckets[string(key)] {
			c.fail(RuleHousekeeping, key, "the fairness key's token bucket has no expiry row")
		}
	}
	if row == nil || row.UnmarshalVT(value) != nil {
		c.fail(RuleRow, key, "the row cannot be decoded")
	}
}

// pauseEndRow checks that a pause ends at its timer.
func (c *checker) pauseEndRow(key []byte, t *keys.Timer) {
	if p := c.settings.Get(t.Scope, t.Name).Pause(); !bytes.Equal(p.TimerKey(), key) {
		c.fail(RuleTimer, key, "no pause of a queue, tenant or rule ends at this timer")
	}
}

// parkedRow checks that the job is marked as parked, and that a pause stops it or a
// task is releasing it.
func (c *checker) parkedRow(key, value []byte) {
	c.counted.Parked++
	tenant, jobID, ok := keys.ParseJob(key, keys.KindParked)
	if !ok || len(value) != 0 {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	j := c.job(tenant, jobID)
	switch {
	case !j.GetParked():
		c.fail(RuleTimer, key, "the parked row's job does not exist or is not marked as parked")
	case !c.settings.PausedIndirectly(tenant, j) &&
		!slices.ContainsFunc(c.releasing, func(t *storagev1.Task) bool { return filters.ReleaseCovers(t, tenant, j) }):
		c.fail(RuleMarker, key, "the job is parked, but no pause applies to it and no task is releasing it")
	}
}

// releases reports whether a release task covers all of a tenant's held executions.
func (c *checker) releases(tenant string) bool {
	return slices.ContainsFunc(c.releasing, func(t *storagev1.Task) bool { return t.Filter.GetTenant() == "" || t.Filter.Tenant == tenant })
}

func (c *checker) stopRow(key, value []byte) {
	tenant, jobID, ok := keys.ParseJob(key, keys.KindStop)
	s, okValue := rows.DecodeStop(value)
	if !ok || !okValue || s == (rows.Stop{}) {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	c.stops[keys.JobRef{Tenant: tenant, JobID: jobID}] = s
}

// markerRow checks a marker when the housekeeping index has been read.
func (c *checker) markerRow(key, _ []byte) {
	tenant, jobID, _ := keys.ParseJob(key, keys.KindStop)
	name := keys.JobRef{Tenant: tenant, JobID: jobID}
	s := c.stops[name]
	if s.DeletedTo > 0 && !c.swept[name] {
		c.fail(RuleMarker, key, "the stop marker of deleted incarnation %d has no expiry row", s.DeletedTo)
	}
	if j := c.job(tenant, jobID); s.Paused && j.GetState() != storagev1.JobState_JOB_STATE_PAUSED {
		c.fail(RuleMarker, key, "the stop marker says that the job is paused, but its state is %s", j.GetState())
	}
}

func (c *checker) taskRow(key, value []byte) {
	t := &storagev1.Task{}
	switch {
	case t.UnmarshalVT(value) != nil || !bytes.Equal(key, keys.Task(t.Id)):
		c.fail(RuleRow, key, "the row cannot be decoded")
	case t.Finished:
		c.requireExpiry(key, t.UpdatedMs+rows.TaskKeptMS(t), keys.ExpireTask)
	case filters.IsRelease(t):
		c.releasing = append(c.releasing, t)
	case t.Kind == storagev1.TaskKind_TASK_KIND_RELEASE:
		c.resuming[keys.JobRef{Tenant: t.Filter.GetTenant(), JobID: t.Filter.GetJobId()}] = true
	}
}

func (c *checker) requireExpiry(key []byte, atMS int64, what byte) {
	if !c.has(keys.Expiry(atMS, what, key[1:])) {
		c.fail(RuleHousekeeping, key, "there is no expiry row to remove this row at %d", atMS)
	}
}

// expiryRow checks that an expiry row's target exists, unless it could have been
// removed in another way.
func (c *checker) expiryRow(key, value []byte) {
	k := keys.Read(key, keys.KindExpiry)
	at, what := k.Time(), k.Byte()
	if k.Bad || len(value) != 0 {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	ref := key[1+8+1:]
	row := func(kind byte) []byte { return append([]byte{kind}, ref...) }
	switch what {
	case keys.ExpireJob:
		tenant, jobID, ok := keys.ParseJob(row(keys.KindJob), keys.KindJob)
		if !ok {
			c.fail(RuleRow, key, "the row cannot be decoded")
			return
		}
		if _, marked := c.stops[keys.JobRef{Tenant: tenant, JobID: jobID}]; marked {
			c.swept[keys.JobRef{Tenant: tenant, JobID: jobID}] = true
		}
	case keys.ExpireOneShot:
		c.purged[xxhash.Sum64(ref)] = struct{}{}
	case keys.ExpireBucket:
		c.buckets[string(row(keys.KindPermit))] = true
	case keys.ExpireBlob:
		c.replaced[xxhash.Sum64(ref)] = struct{}{}
	case keys.ExpireLog, keys.ExpireRun, keys.ExpireJournal: // the row may have gone with its tenant
	case keys.ExpireRecord:
		rec := &storagev1.IdempotencyRecord{}
		c.requireRow(key, row(keys.KindIdempotency), at, rec.UnmarshalVT, func() int64 { return rec.RecordedMs + bound.RecordKeptMS })
	case keys.ExpireTask:
		t := &storagev1.Task{}
		c.requireRow(key, row(keys.KindTask), at, t.UnmarshalVT, func() int64 { return t.UpdatedMs + rows.TaskKeptMS(t) })
	case keys.ExpireDead:
		e := &storagev1.Execution{}
		c.requireRow(key, row(keys.KindDead), at, e.UnmarshalVT, func() int64 { return e.ExpiresMs })
	case keys.ExpireAudit:
		rec := &storagev1.AuditRecord{}
		c.requireRow(key, row(keys.KindAudit), at, rec.UnmarshalVT, func() int64 { return rec.ExpiresMs })
	default:
		c.fail(RuleRow, key, "the row cannot be decoded")
	}
}

// requireRow checks that an expiry row's target exists and expires at atMS.
func (c *checker) requireRow(expiry, row []byte, atMS int64, unmarshal func([]byte) error, removedAt func() int64) {
	value, ok := c.r.Get(row)
	switch {
	case !ok:
		c.fail(RuleHousekeeping, expiry, "the expiry row refers to a row that does not exist")
	case unmarshal(value) == nil && removedAt() != atMS: // decoding errors are reported with the row itself
		c.fail(RuleHousekeeping, expiry, "the expiry row refers to a row that expires at a different time, %d", removedAt())
	}
}

func (c *checker) recordRow(key, value []byte) {
	rec := &storagev1.IdempotencyRecord{}
	if rec.UnmarshalVT(value) != nil {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	c.requireExpiry(key, rec.RecordedMs+bound.RecordKeptMS, keys.ExpireRecord)
}

func (c *checker) auditRow(key, value []byte) {
	rec := &storagev1.AuditRecord{}
	if rec.UnmarshalVT(value) != nil || !rows.IsAuditRecord(rec) || !bytes.Equal(key, keys.Audit(rec)) {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	if c.meta.Level < bound.AuditLevel {
		c.fail(RuleRow, key, "the shard has an audit record, but is at level %d", c.meta.Level)
	}
	c.requireExpiry(key, rec.ExpiresMs, keys.ExpireAudit)
}

func (c *checker) timerRow(key, value []byte) {
	t, ok := keys.ParseTimer(key)
	if !ok {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	if bytes.Compare(key, keys.TimerStart(c.meta.LowWaterMs)) < 0 {
		c.fail(RuleTimer, key, "the timer is earlier than the low-water mark %d, where timer scans start", c.meta.LowWaterMs)
	}
	switch t.Kind {
	case keys.TimerOneShot:
		c.waitingRow(key, value, &t)
	case keys.TimerRecurring:
		j := c.job(t.ID.Tenant, t.ID.JobID)
		if j == nil || series.IsOneShot(j) || j.State != storagev1.JobState_JOB_STATE_ACTIVE || j.NextMs == 0 || series.TimerAt(j) != t.AtMS ||
			!isTimerValueOf(j, value) {
			c.fail(RuleTimer, key, "the timer does not match an active recurring job of its queue")
		}
	case keys.TimerExpand:
		j := c.job(t.ID.Tenant, t.ID.JobID)
		if j == nil || j.State != storagev1.JobState_JOB_STATE_ACTIVE || j.NextMs != 0 || j.TimerMs != t.AtMS || !series.ExceedsHorizon(j) {
			c.fail(RuleTimer, key, "the timer does not match a cron job that is waiting for its next occurrences to be computed")
		}
	case keys.TimerRetry:
		c.retryRow(key, value, &t)
	case keys.TimerPauseEnd:
		c.pauseEndRow(key, &t)
	case keys.TimerResume:
		j := c.job(t.ID.Tenant, t.ID.JobID)
		if j.GetState() != storagev1.JobState_JOB_STATE_PAUSED || j.GetPause().GetUntilMs() != t.AtMS {
			c.fail(RuleTimer, key, "no job's pause ends at this timer")
		}
	case keys.TimerStartDeadline:
		// It may have outlived its execution's start: see FireStartDeadline.
		if id, _, _, _, ok := keys.ParseReady(value); !ok || id != t.ID {
			c.fail(RuleRow, key, "the start deadline timer's value is not its execution's ready key")
		}
	case keys.TimerWake: // one that is out of date does nothing
	case keys.TimerLeaseEnd:
		last, ok := rows.DecodeU64(value)
		if !ok || last < t.First {
			c.fail(RuleRow, key, "the row cannot be decoded")
			return
		}
		c.numbers(key, 0, last)
		c.leases = append(c.leases, leaseRange{t.First, last, t.AtMS})
	}
}

// waitingRow checks a one-shot that waits for its time.
func (c *checker) waitingRow(key, value []byte, t *keys.Timer) {
	e := c.decode(key, value, &t.ID, storagev1.ExecutionState_EXECUTION_STATE_WAITING)
	if e == nil {
		return
	}
	c.counted.Waiting++
	c.note(key, e)
	c.inSequence(key, e)
	c.inWorkflow(key, e)
	c.inJournals(key, e)
	if id := keys.IdentityOf(e); !e.OneShot {
		c.screen.mark(keys.IdentityHash(&id))
	}
	c.payloadOf(key, e)
}

func (c *checker) retryRow(key, value []byte, t *keys.Timer) {
	e := c.decode(key, value, &t.ID, storagev1.ExecutionState_EXECUTION_STATE_RETRYING)
	if e == nil {
		return
	}
	if e.Suspension != nil {
		c.counted.Suspended++
	}
	at, ok := c.r.Get(keys.OfExecution(keys.KindRetrying, &t.ID))
	if !ok || !bytes.Equal(at, keys.AppendTime(nil, t.AtMS)) {
		c.fail(RuleTimer, key, "the timer does not match a retrying execution")
	}
	c.note(key, e)
	c.live(key, e)
}

func (c *checker) retryingRow(key, value []byte) {
	id, ok := keys.ParseExecution(key, keys.KindRetrying)
	k := keys.ReadPart(value)
	at := k.Time()
	if !ok || !k.End() {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	c.counted.Retrying++
	if !c.has(keys.ExecutionTimer(at, keys.TimerRetry, &id)) {
		c.fail(RuleTimer, key, "there is no timer at %d for the execution's next attempt", at)
	}
}

func (c *checker) readyRow(key, value []byte) {
	c.counted.Ready++
	e := c.decode(key, value, nil, storagev1.ExecutionState_EXECUTION_STATE_READY)
	if e == nil {
		return
	}
	if !bytes.Equal(key, keys.Ready(e)) {
		c.fail(RuleRow, key, "the row's key does not match execution %s", keys.ExecutionID(e))
	}
	c.note(key, e)
	c.live(key, e)
	c.startDeadline(key, e)
}

// leasedRow returns the check of leased rows, which come in the order of their numbers, as the timers are sorted then.
func (c *checker) leasedRow() func(key, value []byte) {
	at, sorted := 0, false
	return func(key, value []byte) {
		c.counted.Leased++
		e := c.decode(key, value, nil, storagev1.ExecutionState_EXECUTION_STATE_LEASED)
		if e == nil {
			return
		}
		if !bytes.Equal(key, keys.Leased(e.Fencing)) {
			c.fail(RuleRow, key, "the row's key does not match fencing number %d", e.Fencing)
		}
		c.numbers(key, 0, e.Fencing)
		c.note(key, e)
		c.live(key, e)
		if !sorted {
			sort.Slice(c.leases, func(i, k int) bool { return c.leases[i].first < c.leases[k].first })
			sorted = true
		}
		for at < len(c.leases) && c.leases[at].last < e.Fencing {
			at++
		}
		switch {
		case at == len(c.leases) || c.leases[at].first > e.Fencing:
			c.fail(RuleLease, key, "no lease-end timer covers the lease of execution %s", keys.ExecutionID(e))
		case c.leases[at].atMS > max(e.DeadlineMs, c.meta.ClockMs+bound.MaxLeaseMS):
			c.fail(RuleLease, key, "the lease-end timer at %d is too late for the lease's deadline %d", c.leases[at].atMS, e.DeadlineMs)
		}
	}
}

func (c *checker) heldRow(key, value []byte) {
	state := rows.StateIn(value)
	if !rows.AwaitsOthers(state) {
		state = storagev1.ExecutionState_EXECUTION_STATE_READY
	}
	*rows.HeldGauge(&c.counted, state)++
	id, ok := keys.ParseExecution(key, keys.KindHeld)
	if !ok {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	e := c.decode(key, value, &id, state)
	if e == nil {
		return
	}
	c.note(key, e)
	c.live(key, e)
	c.startDeadline(key, e)
	mayBeBlocked := needsMember(key, e) || e.Template.GetDebounced() || e.ExtraRun && !e.Blocks
	if isBlocked(e) && !mayBeBlocked || isRunning(e) && !rows.IsRun(e) {
		c.fail(RuleRow, key, "the execution is in the state %s, but has nothing to wait for", e.State)
	}
	if rows.AwaitsOthers(state) {
		return
	}
	j := c.job(e.Tenant, e.JobId)
	isHeld := c.stops[keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}].Paused || j != nil && c.settings.PausedByRule(e.Tenant, j.Labels)
	isReleased := c.resuming[keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}] || c.releases(e.Tenant)
	if !isHeld && !isReleased && !c.stopped(e.Tenant, e.JobId, e.Incarnation) {
		c.fail(RuleMarker, key, "the execution is held, but its job is not paused and no task is releasing it")
	}
}

// startDeadline checks that an execution that has not started will expire at its start
// deadline.
func (c *checker) startDeadline(key []byte, e *storagev1.Execution) {
	at, ok := startDeadlineOf(c.r, e)
	if !ok {
		return
	}
	id := keys.IdentityOf(e)
	value, ok := c.r.Get(keys.ExecutionTimer(at, keys.TimerStartDeadline, &id))
	if !ok || !bytes.Equal(value, keys.Ready(e)) {
		c.fail(RuleTimer, key, "there is no matching timer at the execution's start deadline %d", at)
	}
}

func (c *checker) deadRow(key, value []byte) {
	c.counted.Dead++
	id, ok := keys.ParseExecution(key, keys.KindDead)
	if !ok {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	e := c.decode(key, value, &id, storagev1.ExecutionState_EXECUTION_STATE_DEAD)
	if e == nil {
		return
	}
	c.note(key, e)
	c.numbers(key, e.Incarnation, 0)
	c.requireExpiry(key, e.ExpiresMs, keys.ExpireDead)
	c.inSequence(key, e)
	c.inWorkflow(key, e)
	c.inJournals(key, e)
	c.payloadOf(key, e)
}

func (c *checker) endedRow(key, value []byte) {
	ref, ok := keys.ParseEnded(key)
	if !ok {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	if n := len(c.endedBuckets); n == 0 || !bytes.HasPrefix(key, c.endedBuckets[n-1]) {
		c.endedBuckets = append(c.endedBuckets, bytes.Clone(key[:1+4]))
	}
	c.numbers(key, ref.ID.Incarnation, ref.Fencing)
	switch ref.Char {
	case keys.CharRange:
		v := &storagev1.RangeVerdict{}
		if v.UnmarshalVT(value) != nil || v.FromMs != ref.ID.NominalMS || v.ToMs < v.FromMs || v.Count == 0 && v.ToMs == v.FromMs {
			c.fail(RuleRow, key, "the row is not a valid range of occurrences")
		}
	case keys.CharLate:
		if (&storagev1.Execution{}).UnmarshalVT(value) != nil {
			c.fail(RuleRow, key, "the row cannot be decoded")
		}
	default:
		if e := c.decode(key, value, &ref.ID, storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED); e != nil {
			c.note(key, e)
		}
	}
}

// decode decodes an execution and checks that it matches the identity in its key, if
// any, and that its state fits its key space: the given state, or a final one. It
// returns nil after reporting a violation.
func (c *checker) decode(key, value []byte, id *keys.Identity, state storagev1.ExecutionState) *storagev1.Execution {
	e := &storagev1.Execution{}
	if e.UnmarshalVT(value) != nil || len(e.Attempts) > bound.MaxKeptAttempts || uint64(len(e.Attempts)) > e.AttemptsTotal {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return nil
	}
	if id != nil {
		rows.SetNames(e, id)
		want := *id
		if t, isTimer := keys.ParseTimer(key); isTimer && t.Kind == keys.TimerOneShot { // its key has no more
			want.Incarnation, want.Kind = e.Incarnation, storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
		}
		if keys.IdentityOf(e) != want {
			c.fail(RuleRow, key, "the row contains execution %s, which does not match its key", keys.ExecutionID(e))
			return nil
		}
	}
	ended := false
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED,
		storagev1.ExecutionState_EXECUTION_STATE_EXPIRED, storagev1.ExecutionState_EXECUTION_STATE_SKIPPED:
		ended = true
	default:
	}
	if e.State != state && !(ended && (key[0] == keys.KindEnded || key[0] == keys.KindStep)) {
		c.fail(RuleRow, key, "the execution's state %s is not valid for this kind of row", e.State)
	}
	if e.AttemptDeadlineMs != 0 && key[0] != keys.KindLeased {
		c.fail(RuleLease, key, "the execution has an attempt deadline but no lease")
	}
	return e
}

// live makes the checks common to ready, leased, retrying and held executions.
func (c *checker) live(key []byte, e *storagev1.Execution) {
	c.numbers(key, e.Incarnation, 0)
	if !c.isSummed(key, e) {
		c.checkJobOf(key, e)
	}
	c.inSequence(key, e)
	c.inWorkflow(key, e)
	c.inJournals(key, e)
	if rows.HasLogIndex(e) {
		c.liveLogs[keys.IdentityHash(new(keys.IdentityOf(e)))] = struct{}{}
	}
	if e.Blocks {
		c.blocks(key, e)
	}
	if spec.IsPoisoned(e) {
		c.fail(RulePoisoned, key, "the execution lost its last %d leases but is not a dead letter", spec.ConsecutiveLostLeases(e))
	}
	c.payloadOf(key, e)
}

// blocks checks that an execution that blocks the next occurrence is listed in its
// job's row.
func (c *checker) blocks(key []byte, e *storagev1.Execution) {
	j := c.job(e.Tenant, e.JobId)
	if j == nil || j.Incarnation != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return
	}
	c.blocking[keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}]++
	if !slices.Contains(j.LiveMs, e.NominalMs) {
		c.fail(RuleOccurrence, key, "the execution blocks the next occurrence, but its job does not list it")
	}
}

// monitorRow checks only the form of the row. One without a job is harmless, because readers ignore it.
func (c *checker) monitorRow(key, value []byte) {
	_, _, okKey := keys.ParseJob(key, keys.KindMonitor)
	if _, okValue := rows.DecodeMonitor(value); !okKey || !okValue {
		c.fail(RuleRow, key, "the row cannot be decoded")
	}
}
