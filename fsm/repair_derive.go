package fsm

import (
	"bytes"
	"fmt"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// fix is a change that restores an invariant. The zero value means that there is none.
type fix struct {
	action storagev1.RowAction
	apply  func(*apply)
}

func (f fix) needed() bool { return f.apply != nil }

func removal(action storagev1.RowAction, key []byte) fix {
	return fix{action, func(a *apply) {
		a.s.Delete(key)
		if key[0] == KindReady {
			a.effects.Unready = append(a.effects.Unready, key)
		}
	}}
}

// deriver finds the fix for one row with a bounded number of reads. Diagnose and the
// Repair command both use it. It never panics on a row that cannot be decoded, and no
// fix removes the only copy of a job, an execution or a payload in use. Fixes leave the
// counters alone.
type deriver struct {
	r    Reader
	meta *storagev1.Meta
	// releases are the unfinished release tasks. A diagnosis needs none, because Check
	// reports no row that one of them covers.
	releases []*storagev1.Task
}

// fix returns the fix for a row that violates rule.
func (d deriver) fix(rule string, key, value []byte) fix {
	switch rule {
	case RuleTimer:
		return d.timerFix(key, value)
	case RuleLease:
		return d.leaseFix(key, value)
	case RuleHousekeeping:
		return d.expiryFix(key, value)
	case RulePayload:
		return d.blobFix(key)
	case RuleMarker:
		if f := d.markerFix(key, value); f.needed() {
			return f
		}
		return d.releaseFix(key, value)
	case RuleCounter:
		return d.numbersFix(key, value)
	case RuleOccurrence:
		return d.duplicateFix(key, value)
	case RuleRow:
		return d.rowFix(key, value)
	default:
		return fix{}
	}
}

// job returns a job's row. It is nil if the row is missing, and also if it cannot be
// decoded, in which case readable is false.
func (d deriver) job(tenant, jobID string) (j *storagev1.Job, readable bool) {
	value, ok := d.r.Get(JobKey(tenant, jobID))
	if !ok {
		return nil, true
	}
	if j = (&storagev1.Job{}); j.UnmarshalVT(value) != nil {
		return nil, false
	}
	return j, true
}

// isGone reports whether an incarnation of a job has been deleted or has no row.
func (d deriver) isGone(id *Identity) bool {
	j, readable := d.job(id.Tenant, id.JobID)
	return readable && (j.GetIncarnation() != id.Incarnation || j.GetState() == storagev1.JobState_JOB_STATE_DELETED)
}

func (d deriver) has(key []byte) bool {
	_, ok := d.r.Get(key)
	return ok
}

// executionIn decodes the execution that a row holds. It returns nil for other rows and
// for those that cannot be decoded.
func executionIn(key, value []byte) *storagev1.Execution {
	e := &storagev1.Execution{}
	id, named := identityInKey(key)
	switch kind := key[0]; {
	case kind == KindTimer && timerKindOf(key) != TimerOneShot && timerKindOf(key) != TimerRetry:
		return nil
	case kind == KindRetrying, !named && kind != KindLeased, e.UnmarshalVT(value) != nil:
		return nil
	case kind != KindLeased && kind != KindReady:
		name(e, &id)
	}
	return e
}

// identityInKey returns the execution that a key names. That of a one-shot's timer lacks
// its incarnation and kind.
func identityInKey(key []byte) (id Identity, ok bool) {
	switch key[0] {
	case KindReady:
		id, _, _, _, ok = parseReadyKey(key)
	case KindHeld, KindDead, KindRetrying:
		id, ok = parseIdentKey(key, key[0])
	case KindEnded:
		ref, parsed := parseEndedKey(key)
		_, isExecution := charKind(ref.char)
		id, ok = ref.id, parsed && isExecution
	case KindTimer:
		t, parsed := parseTimerKey(key)
		id, ok = t.id, parsed && (t.kind == TimerOneShot || t.kind == TimerRetry || t.kind == TimerStartDeadline)
	}
	return id, ok
}

// expiryFix writes the expiry row that a row lacks, or removes one that matches no row.
func (d deriver) expiryFix(key, value []byte) fix {
	if key[0] != KindExpiry {
		if at, what, ok := expiryOfRow(key, value); ok {
			return d.ensureExpiry(at, what, key[1:])
		}
		return fix{}
	}
	target := expiryTarget(key)
	if target == nil {
		return fix{}
	}
	if value, ok := d.r.Get(target); ok {
		if at, what, ok := expiryOfRow(target, value); !ok || bytes.Equal(key, expiryKey(at, what, target[1:])) {
			return fix{}
		}
	}
	return removal(storagev1.RowAction_ROW_ACTION_REMOVE_EXPIRY, key)
}

// expiryTarget returns the key of the row that an expiry row removes, if that row must
// exist for as long as the expiry row does. Otherwise it returns nil.
func expiryTarget(key []byte) []byte {
	k := readKey(key, KindExpiry)
	k.time()
	var kind byte
	switch k.byte() {
	case expireRecord:
		kind = KindIdempotency
	case expireTask:
		kind = KindTask
	case expireDead:
		kind = KindDead
	case expireAudit:
		kind = KindAudit
	default:
		return nil
	}
	return append([]byte{kind}, k.s...)
}

// expiryOfRow returns the time and subkind of the expiry row that a row needs.
func expiryOfRow(key, value []byte) (atMS int64, what byte, ok bool) {
	switch key[0] {
	case KindJob:
		j := &storagev1.Job{}
		ok = j.UnmarshalVT(value) == nil && j.State == storagev1.JobState_JOB_STATE_DELETED
		return j.DeletedMs + recordKeptMS, expireJob, ok
	case KindIdempotency:
		rec := &storagev1.IdempotencyRecord{}
		ok = rec.UnmarshalVT(value) == nil
		return rec.RecordedMs + recordKeptMS, expireRecord, ok
	case KindTask:
		t := &storagev1.Task{}
		ok = t.UnmarshalVT(value) == nil && t.Finished
		return t.UpdatedMs + taskKeptMS(t), expireTask, ok
	case KindDead:
		e := executionIn(key, value)
		return e.GetExpiresMs(), expireDead, e != nil
	case KindAudit:
		rec := &storagev1.AuditRecord{}
		ok = rec.UnmarshalVT(value) == nil
		return rec.ExpiresMs, expireAudit, ok
	case KindPermit:
		// Any time will do, because sweepBucket waits until the bucket is full.
		b := &storagev1.Bucket{}
		ok = len(key) > 1 && key[1] == permitKey && b.UnmarshalVT(value) == nil
		return (b.AtMs/minuteMS + 1) * minuteMS, expireBucket, ok
	default:
		return 0, 0, false
	}
}

func (d deriver) ensureExpiry(atMS int64, what byte, ref []byte) fix {
	if d.has(expiryKey(atMS, what, ref)) {
		return fix{}
	}
	return fix{storagev1.RowAction_ROW_ACTION_EXPIRY, func(a *apply) { a.putExpiry(atMS, what, ref) }}
}

// sweepTime is when to examine a row whose original expiry time is unknown. It is the
// start of a day, so that repeated repairs write the same expiry row.
func (d deriver) sweepTime() int64 {
	const days = 4 // no less than the default retention of history
	return (d.meta.ClockMs/dayMS + days) * dayMS
}

// blobFix schedules the removal of a payload that its job does not use. sweepBlob keeps
// it for as long as an execution does.
func (d deriver) blobFix(key []byte) fix {
	k := readKey(key, KindBlob)
	tenant, jobID, incarnation, version := k.name(), k.name(), k.u64(), k.u64()
	if !k.end() {
		return fix{}
	}
	j, readable := d.job(tenant, jobID)
	if !readable {
		return fix{}
	}
	if j != nil && j.Incarnation == incarnation {
		t := j.Template
		waiting := timerJobKey(j.Schedule.GetAtMs(), TimerOneShot, tenant, jobID)
		if value, ok := d.r.Get(waiting); ok && isOneShot(j) {
			t = executionIn(waiting, value).GetTemplate()
		}
		if t == nil || t.BlobVersion == version {
			return fix{}
		}
	}
	return d.ensureExpiry(d.sweepTime(), expireBlob, key[1:])
}

// markerFix makes a stop marker agree with its job, given the marker or one of the job's
// live executions.
func (d deriver) markerFix(key, value []byte) fix {
	var name jobName
	if e := executionIn(key, value); e != nil {
		name = jobName{e.Tenant, e.JobId}
	} else if tenant, jobID, ok := parseJobKey(key, KindStop); ok {
		name = jobName{tenant, jobID}
	} else {
		return fix{}
	}
	j, readable := d.job(name.tenant, name.jobID)
	stored, marked := d.r.Get(StopKey(name.tenant, name.jobID))
	s, decoded := decodeStop(stored)
	if !readable || marked && !decoded {
		return fix{}
	}
	isPaused := j.GetState() == storagev1.JobState_JOB_STATE_PAUSED
	isMarker := key[0] == KindStop
	switch {
	case isMarker && s.paused && !isPaused, !isMarker && !s.paused && isPaused:
		s.paused = isPaused
		return fix{storagev1.RowAction_ROW_ACTION_PAUSE_MARKER, func(a *apply) { a.setStop(name, s) }}
	case isMarker && s.deletedTo > 0 && j.GetState() == storagev1.JobState_JOB_STATE_DELETED:
		return d.ensureExpiry(j.DeletedMs+recordKeptMS, expireJob, key[1:])
	case isMarker && s.deletedTo > 0:
		return d.ensureExpiry(d.sweepTime(), expireJob, key[1:])
	default:
		return fix{}
	}
}

// releaseFix starts a release task for a parked job or a held execution that the end of
// its pause has missed. A lost parked row causes that, and so does a counter that is too
// low. The task leaves alone whatever is still paused.
func (d deriver) releaseFix(key, value []byte) fix {
	if key[0] != KindParked && key[0] != KindHeld {
		return fix{}
	}
	id := ownerOfRow(key, value)
	coversTenant := func(t *storagev1.Task) bool {
		return t.Filter.GetTenant() == id.Tenant && t.Filter.GetQueue() == "" && len(t.Filter.GetLabels()) == 0
	}
	if j, _ := d.job(id.Tenant, id.JobID); j == nil || slices.ContainsFunc(d.releases, coversTenant) {
		return fix{}
	}
	return fix{storagev1.RowAction_ROW_ACTION_RELEASE, func(a *apply) {
		// startRelease cannot be used, because it trusts the counters.
		a.beginRelease(&storagev1.Task{
			Id: fmt.Sprintf("%srepair:%s~%d", releasePrefixOfID, id.Tenant, a.meta.Repairs), Kind: storagev1.TaskKind_TASK_KIND_RELEASE,
			Filter: &storagev1.Filter{Tenant: id.Tenant}, CreatedMs: a.meta.ClockMs, UpdatedMs: a.meta.ClockMs,
		})
	}}
}

// numbersFix raises the shard's last fencing number or incarnation if a row has a higher
// one. Still higher numbers may have been issued to rows that are gone, so it raises them
// to the time in microseconds, as a restore does.
func (d deriver) numbersFix(key, value []byte) fix {
	incarnation, fencing := numbersIn(key, value)
	if incarnation <= d.meta.Incarnation && fencing <= d.meta.Fencing {
		return fix{}
	}
	return fix{storagev1.RowAction_ROW_ACTION_RAISE_NUMBERS, func(a *apply) {
		micros := uint64(max(a.meta.ClockMs, 0)) * 1000
		if incarnation > a.meta.Incarnation {
			a.meta.Incarnation = max(incarnation, micros)
		}
		if fencing > a.meta.Fencing {
			a.meta.Fencing = max(fencing, micros)
		}
	}}
}

func numbersIn(key, value []byte) (incarnation, fencing uint64) {
	if e := executionIn(key, value); e != nil {
		return e.Incarnation, e.Fencing
	}
	if ref, ok := parseEndedKey(key); ok {
		return ref.id.Incarnation, ref.fencing
	}
	if j := (&storagev1.Job{}); key[0] == KindJob && j.UnmarshalVT(value) == nil {
		return j.Incarnation, 0
	}
	if key[0] == KindTimer && timerKindOf(key) == TimerLeaseEnd {
		fencing, _ = decodeU64(value)
	}
	return 0, fencing
}

// duplicateFix removes a surplus history row of an execution that is stored twice, once
// its job has been deleted. Deleting the job cancels a live copy, so a row that records a
// cancellation goes first.
func (d deriver) duplicateFix(key, value []byte) fix {
	e := executionIn(key, value)
	if e == nil || key[0] != KindEnded && key[0] != KindDead {
		return fix{}
	}
	id := IdentityOf(e)
	if !d.isGone(&id) {
		return fix{}
	}
	var surplus []byte
	copies, isCancelled := 0, false
	if d.has(identKey(KindDead, &id)) {
		copies++
	}
	for _, bucket := range d.historyBuckets() {
		at := endedKey(bucket, &id, kindChar(id.Kind))
		if value, ok := d.r.Get(at); ok {
			copies++
			if !isCancelled {
				surplus, isCancelled = at, executionIn(at, value).GetState() == storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
			}
		}
	}
	if copies < 2 {
		return fix{}
	}
	return removal(storagev1.RowAction_ROW_ACTION_REMOVE_DUPLICATE, surplus)
}

// historyBuckets is finder.liveBuckets, except that it stops at a malformed key.
func (d deriver) historyBuckets() (buckets []uint32) {
	const maxBuckets = 256
	for start := []byte{KindEnded}; len(buckets) < maxBuckets; {
		key, _ := firstIn(d.r, start, []byte{KindEnded + 1})
		k := readKey(key, KindEnded)
		bucket := k.u32()
		if k.bad {
			break
		}
		buckets, start = append(buckets, bucket), PrefixEnd(endedBucket(bucket))
	}
	return buckets
}

// rowFix handles the few malformed rows that are derived: a start deadline's timer, and
// the presence of a tenant's usage row.
func (d deriver) rowFix(key, value []byte) fix {
	if t, ok := parseTimerKey(key); ok && t.kind == TimerStartDeadline {
		if id, _, _, _, ok := parseReadyKey(value); !ok || id != t.id {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
		}
		return fix{}
	}
	k := readKey(key, key[0])
	what, tenant := k.byte(), k.name()
	if !k.end() || !(key[0] == KindSettings && what == ofTenant || key[0] == KindPermit && what == permitUsage) {
		return fix{}
	}
	t := &storagev1.TenantSettings{Name: tenant}
	if stored, ok := d.r.Get(TenantKey(tenant)); ok && (t.UnmarshalVT(stored) != nil || t.Name != tenant) {
		return fix{}
	}
	if (QuotaOf(t) != nil) == d.has(UsageKey(tenant)) {
		return fix{}
	}
	return fix{storagev1.RowAction_ROW_ACTION_METERING, func(a *apply) { a.meterTenant(t) }}
}
