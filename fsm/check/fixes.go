package check

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// structuralKinds are the kinds of rows that cannot be discarded, because the Machine
// caches them or they form a sequence.
const structuralKinds = "" + string(keys.KindMeta) + string(keys.KindStop) + string(keys.KindEvent) + string(keys.KindSettings) +
	string(keys.KindTask) +
	string(keys.KindPermit)

func isDiscardable(key []byte) bool {
	return keys.IsState(key) && strings.IndexByte(structuralKinds, key[0]) < 0
}

// Fix is a change that restores an invariant. The zero value means that there is none.
type Fix struct {
	Action storagev1.RowAction
	Apply  func(FixTarget)
}

// FixTarget is the shard as a fix changes it. Unlike plain writes, its methods also update the
// caches of the state machine and of the leader.
type FixTarget interface {
	rows.State
	StampMS() int64
	// Remove deletes a row, and notifies the dispatcher if it was ready.
	Remove(key []byte)
	PutExpiry(atMS int64, what byte, ref []byte)
	RestoreTimer(key, value []byte)
	// RewindTimers lowers the low-water mark to a stored timer, and reports that timer to the leader.
	RewindTimers(atMS int64, key, value []byte)
	// Rearm sets the timer for a job's next occurrence and writes the job.
	Rearm(tenant, jobID string, j *storagev1.Job)
	SetStop(tenant, jobID string, s rows.Stop)
	BeginRelease(task *storagev1.Task)
	MeterTenant(s *storagev1.TenantSettings)
}

// PlanFix returns the fix that a row named by a Repair command needs now. releases are the
// unfinished release tasks. Applying the fix may change meta.
func PlanFix(r rows.Reader, meta *storagev1.Meta, releases []*storagev1.Task, named *storagev1.RepairRow, key, value []byte) Fix {
	switch d := (deriver{r, meta, releases}); {
	case named.Action == storagev1.RowAction_ROW_ACTION_SUSPEND_TIMER:
		return d.suspension(key)
	case named.Action != storagev1.RowAction_ROW_ACTION_DISCARD:
		return d.fix(named.Rule, key, value)
	case isDiscardable(key) && xxhash.Sum64(value) == named.ValueHash:
		if f := d.journalDiscard(key, value); f.Needed() {
			return f
		}
		return discard(key)
	}
	return Fix{}
}

// Needed reports whether there is anything to change.
func (f Fix) Needed() bool { return f.Apply != nil }

func removal(action storagev1.RowAction, key []byte) Fix {
	return Fix{action, func(w FixTarget) { w.Remove(key) }}
}

// deriver finds the fix for one row with a bounded number of reads. Diagnose and the
// Repair command both use it. It never panics on a row that cannot be decoded, and no
// fix removes the only copy of a job, an execution or a payload in use. Fixes leave the
// counters alone.
type deriver struct {
	r    rows.Reader
	meta *storagev1.Meta
	// releases are the unfinished release tasks. A diagnosis needs none, because Check
	// reports no row that one of them covers.
	releases []*storagev1.Task
}

// fix returns the fix for a row that violates rule.
func (d deriver) fix(rule string, key, value []byte) Fix {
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
		if f := d.markerFix(key, value); f.Needed() {
			return f
		}
		return d.releaseFix(key, value)
	case RuleCounter:
		return d.numbersFix(key, value)
	case RuleOccurrence:
		return d.duplicateFix(key, value)
	case RuleSequence:
		return d.sequenceFix(key, value)
	case RuleWorkflow:
		return d.idleRunFix(key, value)
	case RuleJournal:
		return d.journalFix(key, value)
	case RuleJob:
		return d.recurringIndexFix(key, value)
	case RuleRow:
		return d.rowFix(key, value)
	default:
		return Fix{}
	}
}

// job returns a job's row. It is nil if the row is missing, and also if it cannot be
// decoded, in which case readable is false.
func (d deriver) job(tenant, jobID string) (j *storagev1.Job, readable bool) {
	return readJob(d.r, keys.Job(tenant, jobID))
}

// isGone reports whether an incarnation of a job has been deleted or has no row.
func (d deriver) isGone(id *keys.Identity) bool {
	j, readable := d.job(id.Tenant, id.JobID)
	return readable && (j.GetIncarnation() != id.Incarnation || j.GetState() == storagev1.JobState_JOB_STATE_DELETED)
}

func (d deriver) has(key []byte) bool {
	_, ok := d.r.Get(key)
	return ok
}

// expiryFix writes the expiry row that a row lacks, or removes one that matches no row.
func (d deriver) expiryFix(key, value []byte) Fix {
	if key[0] == keys.KindAttemptLog {
		return d.logFix(key, value)
	}
	if _, indexKey, ok := keys.ParseJournal(key); ok {
		if at := readJournalIndex(d.r, indexKey).GetExpiresMs(); at != 0 {
			return d.ensureExpiry(at, keys.ExpireJournal, keys.JournalRef(indexKey))
		}
	}
	if key[0] == keys.KindStep {
		return d.abandonedStepFix(key, value)
	}
	if key[0] != keys.KindExpiry {
		if at, what, ok := expiryOfRow(key, value); ok {
			return d.ensureExpiry(at, what, key[1:])
		}
		return Fix{}
	}
	target := keys.ExpiryTarget(key)
	if target == nil {
		return Fix{}
	}
	if value, ok := d.r.Get(target); ok {
		if at, what, ok := expiryOfRow(target, value); !ok || bytes.Equal(key, keys.Expiry(at, what, target[1:])) {
			return Fix{}
		}
	}
	return removal(storagev1.RowAction_ROW_ACTION_REMOVE_EXPIRY, key)
}

// expiryOfRow returns the time and subkind of the expiry row that a row needs.
func expiryOfRow(key, value []byte) (atMS int64, what byte, ok bool) {
	switch key[0] {
	case keys.KindJob:
		j := &storagev1.Job{}
		ok = j.UnmarshalVT(value) == nil && j.State == storagev1.JobState_JOB_STATE_DELETED
		return j.DeletedMs + bound.RecordKeptMS, keys.ExpireJob, ok
	case keys.KindIdempotency:
		rec := &storagev1.IdempotencyRecord{}
		ok = rec.UnmarshalVT(value) == nil
		return rec.RecordedMs + bound.RecordKeptMS, keys.ExpireRecord, ok
	case keys.KindTask:
		t := &storagev1.Task{}
		ok = t.UnmarshalVT(value) == nil && t.Finished
		return t.UpdatedMs + rows.TaskKeptMS(t), keys.ExpireTask, ok
	case keys.KindDead:
		e := rows.ExecutionIn(key, value)
		return e.GetExpiresMs(), keys.ExpireDead, e != nil
	case keys.KindRun:
		_, run := decodeRun(key, value)
		return run.GetExpiresMs(), keys.ExpireRun, run.GetExpiresMs() != 0
	case keys.KindAudit:
		rec := &storagev1.AuditRecord{}
		ok = rec.UnmarshalVT(value) == nil
		return rec.ExpiresMs, keys.ExpireAudit, ok
	case keys.KindPermit:
		// Any time will do, because SweepBucket waits until the bucket is full.
		b := &storagev1.Bucket{}
		ok = len(key) > 1 && key[1] == keys.PermitBucket && b.UnmarshalVT(value) == nil
		return (b.AtMs/bound.MinuteMS + 1) * bound.MinuteMS, keys.ExpireBucket, ok
	default:
		return 0, 0, false
	}
}

func (d deriver) ensureExpiry(atMS int64, what byte, ref []byte) Fix {
	if d.has(keys.Expiry(atMS, what, ref)) {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_EXPIRY, func(w FixTarget) { w.PutExpiry(atMS, what, ref) }}
}

// sweepTime is when to examine a row whose original expiry time is unknown. It is the
// start of a day, so that repeated repairs write the same expiry row.
func (d deriver) sweepTime() int64 {
	const days = 4 // no less than the default retention of history
	return (d.meta.ClockMs/bound.DayMS + days) * bound.DayMS
}

// blobFix schedules the removal of a payload that its job does not use. SweepBlob keeps
// it for as long as an execution does.
func (d deriver) blobFix(key []byte) Fix {
	tenant, jobID, incarnation, version, ok := keys.ParseBlob(key)
	if !ok {
		return Fix{}
	}
	j, readable := d.job(tenant, jobID)
	if !readable {
		return Fix{}
	}
	if j != nil && j.Incarnation == incarnation {
		t := j.Template
		waiting := keys.JobTimer(j.Schedule.GetAtMs(), keys.TimerOneShot, tenant, jobID)
		if value, ok := d.r.Get(waiting); ok && series.IsOneShot(j) {
			t = rows.ExecutionIn(waiting, value).GetTemplate()
		}
		if t == nil || t.BlobVersion == version {
			return Fix{}
		}
	}
	return d.ensureExpiry(d.sweepTime(), keys.ExpireBlob, key[1:])
}

// markerFix makes a stop marker agree with its job, given the marker or one of the job's
// live executions.
func (d deriver) markerFix(key, value []byte) Fix {
	var name keys.JobRef
	if e := rows.ExecutionIn(key, value); e != nil {
		name = keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}
	} else if tenant, jobID, ok := keys.ParseJob(key, keys.KindStop); ok {
		name = keys.JobRef{Tenant: tenant, JobID: jobID}
	} else {
		return Fix{}
	}
	j, readable := d.job(name.Tenant, name.JobID)
	stored, marked := d.r.Get(keys.Stop(name.Tenant, name.JobID))
	s, decoded := rows.DecodeStop(stored)
	if !readable || marked && !decoded {
		return Fix{}
	}
	isPaused := j.GetState() == storagev1.JobState_JOB_STATE_PAUSED
	isMarker := key[0] == keys.KindStop
	switch {
	case isMarker && s.Paused && !isPaused, !isMarker && !s.Paused && isPaused:
		s.Paused = isPaused
		return Fix{storagev1.RowAction_ROW_ACTION_PAUSE_MARKER, func(w FixTarget) { w.SetStop(name.Tenant, name.JobID, s) }}
	case isMarker && s.DeletedTo > 0 && j.GetState() == storagev1.JobState_JOB_STATE_DELETED:
		return d.ensureExpiry(j.DeletedMs+bound.RecordKeptMS, keys.ExpireJob, key[1:])
	case isMarker && s.DeletedTo > 0:
		return d.ensureExpiry(d.sweepTime(), keys.ExpireJob, key[1:])
	default:
		return Fix{}
	}
}

// releaseFix starts a release task for a parked job or a held execution that the end of
// its pause has missed. A lost parked row causes that, and so does a counter that is too
// low. The task leaves alone whatever is still paused.
func (d deriver) releaseFix(key, value []byte) Fix {
	if key[0] != keys.KindParked && key[0] != keys.KindHeld {
		return Fix{}
	}
	id := ownerOfRow(key, value)
	coversTenant := func(t *storagev1.Task) bool {
		return t.Filter.GetTenant() == id.Tenant && t.Filter.GetQueue() == "" && len(t.Filter.GetLabels()) == 0
	}
	if j, _ := d.job(id.Tenant, id.JobID); j == nil || slices.ContainsFunc(d.releases, coversTenant) {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_RELEASE, func(w FixTarget) {
		w.BeginRelease(&storagev1.Task{
			Id: fmt.Sprintf("%srepair:%s~%d", settings.ReleaseTaskPrefix, id.Tenant, d.meta.Repairs), Kind: storagev1.TaskKind_TASK_KIND_RELEASE,
			Filter: &storagev1.Filter{Tenant: id.Tenant}, CreatedMs: d.meta.ClockMs, UpdatedMs: d.meta.ClockMs,
		})
	}}
}

// numbersFix raises the shard's last fencing number or incarnation if a row has a higher
// one. Still higher numbers may have been issued to rows that are gone, so it raises them
// to the time in microseconds, as a restore does.
func (d deriver) numbersFix(key, value []byte) Fix {
	incarnation, fencing := numbersIn(key, value)
	if incarnation <= d.meta.Incarnation && fencing <= d.meta.Fencing {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_RAISE_NUMBERS, func(w FixTarget) {
		micros := uint64(max(d.meta.ClockMs, 0)) * 1000
		if incarnation > d.meta.Incarnation {
			d.meta.Incarnation = max(incarnation, micros)
		}
		if fencing > d.meta.Fencing {
			d.meta.Fencing = max(fencing, micros)
		}
	}}
}

func numbersIn(key, value []byte) (incarnation, fencing uint64) {
	if e := rows.ExecutionIn(key, value); e != nil {
		return max(e.Incarnation, e.SequencePosition), e.Fencing
	}
	if ref, ok := keys.ParseEnded(key); ok {
		return ref.ID.Incarnation, ref.Fencing
	}
	if j := (&storagev1.Job{}); key[0] == keys.KindJob && j.UnmarshalVT(value) == nil {
		return j.Incarnation, 0
	}
	if key[0] == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerLeaseEnd {
		fencing, _ = rows.DecodeU64(value)
	}
	return 0, fencing
}

// duplicateFix removes a surplus history row of an execution that is stored twice, once
// its job has been deleted. Deleting the job cancels a live copy, so a row that records a
// cancellation goes first.
func (d deriver) duplicateFix(key, value []byte) Fix {
	e := rows.ExecutionIn(key, value)
	if e == nil || key[0] != keys.KindEnded && key[0] != keys.KindDead {
		return Fix{}
	}
	id := keys.IdentityOf(e)
	if !d.isGone(&id) {
		return Fix{}
	}
	var surplus []byte
	copies, isCancelled := 0, false
	if d.has(keys.OfExecution(keys.KindDead, &id)) {
		copies++
	}
	for _, bucket := range d.historyBuckets() {
		at := keys.Ended(bucket, &id, keys.KindChar(id.Kind))
		if value, ok := d.r.Get(at); ok {
			copies++
			if !isCancelled {
				surplus, isCancelled = at, rows.ExecutionIn(at, value).GetState() == storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
			}
		}
	}
	if copies < 2 {
		return Fix{}
	}
	return removal(storagev1.RowAction_ROW_ACTION_REMOVE_DUPLICATE, surplus)
}

// historyBuckets is search.Finder.LiveBuckets, except that it stops at a malformed key.
func (d deriver) historyBuckets() (buckets []uint32) {
	const maxBuckets = 256
	for start := []byte{keys.KindEnded}; len(buckets) < maxBuckets; {
		key, _ := rows.First(d.r, start, []byte{keys.KindEnded + 1})
		k := keys.Read(key, keys.KindEnded)
		bucket := k.U32()
		if k.Bad {
			break
		}
		buckets, start = append(buckets, bucket), keys.PrefixEnd(keys.EndedBucket(bucket))
	}
	return buckets
}

// rowFix handles the few malformed rows that are derived: a start deadline's timer, and
// the presence of a tenant's usage row.
func (d deriver) rowFix(key, value []byte) Fix {
	if t, ok := keys.ParseTimer(key); ok && t.Kind == keys.TimerStartDeadline {
		if id, _, _, _, ok := keys.ParseReady(value); !ok || id != t.ID {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
		}
		return Fix{}
	}
	k := keys.Read(key, key[0])
	what, tenant := k.Byte(), k.Name()
	if !k.End() || !(key[0] == keys.KindSettings && what == keys.ScopeTenant || key[0] == keys.KindPermit && what == keys.PermitUsage) {
		return Fix{}
	}
	t := &storagev1.TenantSettings{Name: tenant}
	if stored, ok := d.r.Get(keys.Tenant(tenant)); ok && (t.UnmarshalVT(stored) != nil || t.Name != tenant) {
		return Fix{}
	}
	if (settings.QuotaOf(t) != nil) == d.has(keys.Usage(tenant)) {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_METERING, func(w FixTarget) { w.MeterTenant(t) }}
}
