package fsm

import (
	"bytes"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// timerFix writes the timer that a row lacks, or corrects a timer or an index of timers.
func (d deriver) timerFix(key, value []byte) fix {
	switch key[0] {
	case KindTimer:
		return d.timerRowFix(key, value)
	case KindJob:
		if tenant, jobID, ok := parseJobKey(key, KindJob); ok {
			return d.jobTimerFix(tenant, jobID)
		}
	case KindParked:
		if tenant, jobID, ok := parseJobKey(key, KindParked); ok {
			if j, readable := d.job(tenant, jobID); readable && !j.GetParked() {
				return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
			}
		}
	case KindSettings:
		if p, ok := pauseIn(key, value); ok && p.timerKey() != nil {
			return d.ensureTimer(storagev1.RowAction_ROW_ACTION_PAUSE_TIMER, p.timerKey(), []byte{})
		}
	case KindRetrying:
		if id, ok := parseIdentKey(key, KindRetrying); ok && d.indexedRetry(&id) == nil {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_RETRY_INDEX, key)
		}
	case KindReady, KindHeld:
		if e := executionIn(key, value); e != nil {
			if at, ok := startDeadline(e); ok {
				id := IdentityOf(e)
				return d.ensureTimer(storagev1.RowAction_ROW_ACTION_DEADLINE_TIMER, timerIdentKey(at, TimerStartDeadline, &id), ReadyKey(e))
			}
		}
	}
	return fix{}
}

// ensureTimer writes a timer unless it is stored with that value.
func (d deriver) ensureTimer(action storagev1.RowAction, key, value []byte) fix {
	if stored, ok := d.r.Get(key); ok && bytes.Equal(stored, value) {
		return fix{}
	}
	return fix{action, func(a *apply) { a.restoreTimer(key, value) }}
}

// restoreTimer is putTimer for a row whose key and value say everything about it.
func (a *apply) restoreTimer(key, value []byte) {
	if ref, err := DecodeTimer(key, value); err == nil {
		a.putTimer(ref.AtMS, key, value, ref.Kind, ref.Queue)
	}
}

// jobTimer returns the one timer that a job's row calls for, or a nil key. The timer of a
// waiting one-shot job is not derived: it holds the job's execution.
func jobTimer(tenant, jobID string, j *storagev1.Job) (key, value []byte) {
	switch {
	case j.GetState() == storagev1.JobState_JOB_STATE_PAUSED && j.Pause.GetUntilMs() != 0:
		return timerJobKey(j.Pause.UntilMs, TimerResume, tenant, jobID), []byte{}
	case j.GetState() != storagev1.JobState_JOB_STATE_ACTIVE || isOneShot(j) || timerAt(j) == 0:
		return nil, nil
	case j.NextMs == 0:
		return timerJobKey(j.TimerMs, TimerExpand, tenant, jobID), []byte{}
	default:
		return timerJobKey(timerAt(j), TimerRecurring, tenant, jobID), []byte(j.Template.GetQueue())
	}
}

// jobTimerFix writes a job's timer or parked row. An active job that has forgotten its
// next occurrence gets it from its schedule and watermark.
func (d deriver) jobTimerFix(tenant, jobID string) fix {
	const action = storagev1.RowAction_ROW_ACTION_JOB_TIMER
	j, _ := d.job(tenant, jobID)
	key, value := jobTimer(tenant, jobID, j)
	switch {
	case j.GetState() == storagev1.JobState_JOB_STATE_PAUSED && key != nil:
		return d.ensureTimer(storagev1.RowAction_ROW_ACTION_PAUSE_TIMER, key, value)
	case j.GetState() != storagev1.JobState_JOB_STATE_ACTIVE || isOneShot(j) || j.Template == nil:
		return fix{}
	case j.Parked && key == nil && !d.has(ParkedKey(tenant, jobID)):
		return fix{action, func(a *apply) { a.s.Set(ParkedKey(tenant, jobID), []byte{}) }}
	case j.Parked, j.NextMs != 0 && j.NextMs <= j.WatermarkMs:
		return fix{}
	case key != nil:
		return d.ensureTimer(action, key, value)
	case j.Horizon != nil && validHorizon(j.Horizon, j.WatermarkMs) != nil:
		return fix{}
	}
	return fix{action, func(a *apply) {
		a.rearm(tenant, jobID, j, 0)
		a.s.Set(JobKey(tenant, jobID), mustEncode(j.MarshalVT()))
	}}
}

// pauseIn returns the pause in a settings row. ok is false if it cannot be decoded.
func pauseIn(key, value []byte) (p pause, ok bool) {
	s, ok := decodeSetting(key, value)
	p, k := s.pause(), readKey(key, KindSettings)
	k.byte()
	return p, ok && p.name == k.name()
}

// timerRowFix removes or corrects a timer that does not match what waits for it. If the
// timer is right, it lowers the low-water mark to it.
func (d deriver) timerRowFix(key, value []byte) fix {
	t, ok := parseTimerKey(key)
	if !ok {
		return fix{}
	}
	var f fix
	switch t.kind {
	case TimerRecurring, TimerExpand, TimerResume:
		j, readable := d.job(t.id.Tenant, t.id.JobID)
		if !readable {
			return fix{}
		}
		want, wantValue := jobTimer(t.id.Tenant, t.id.JobID, j)
		if !bytes.Equal(want, key) {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
		}
		f = d.ensureTimer(storagev1.RowAction_ROW_ACTION_JOB_TIMER, key, wantValue)
	case TimerPauseEnd:
		settings := settingsKey(t.of, t.name)
		stored, exists := d.r.Get(settings)
		if p, readable := pauseIn(settings, stored); !exists || readable && !bytes.Equal(p.timerKey(), key) {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
		}
	case TimerRetry:
		f = d.retryFix(key, value, &t)
	case TimerOneShot, TimerLeaseEnd, TimerStartDeadline:
	}
	if f.needed() || t.atMS >= d.meta.LowWaterMs {
		return f
	}
	return fix{storagev1.RowAction_ROW_ACTION_LOW_WATER, func(a *apply) {
		a.m.timersFrom, a.meta.LowWaterMs = timerStart(t.atMS), t.atMS
		a.announceTimer(key, value)
	}}
}

// indexedRetry returns the key of the timer that an execution's retry index row refers
// to, or nil if either is missing.
func (d deriver) indexedRetry(id *Identity) []byte {
	value, _ := d.r.Get(identKey(KindRetrying, id))
	k := readPart(value)
	if key := timerIdentKey(k.time(), TimerRetry, id); k.end() && d.has(key) {
		return key
	}
	return nil
}

// retryFix indexes a retry's timer, which holds its execution, and moves it to the time
// that the execution names. It leaves a second copy of an indexed timer alone.
func (d deriver) retryFix(key, value []byte, t *timerKey) fix {
	e := executionIn(key, value)
	if e == nil || d.indexedRetry(&t.id) != nil {
		return fix{}
	}
	want := timerIdentKey(e.ReadyMs, TimerRetry, &t.id)
	if !bytes.Equal(want, key) && d.has(want) {
		return fix{}
	}
	value = bytes.Clone(value)
	return fix{storagev1.RowAction_ROW_ACTION_RETRY_TIMER, func(a *apply) {
		a.s.Delete(key)
		a.restoreTimer(want, value)
		a.s.Set(identKey(KindRetrying, &t.id), appendTime(nil, e.ReadyMs))
	}}
}

// leaseFix gives a lease a timer of its own, or makes a lease-end timer that is later than
// any lease can last due now. Either reschedules itself if its leases are still valid.
// Whether another timer covers the lease cannot be rechecked without a scan, but a second
// one is harmless.
func (d deriver) leaseFix(key, value []byte) fix {
	const action = storagev1.RowAction_ROW_ACTION_LEASE_TIMER
	if e := executionIn(key, value); e != nil && key[0] == KindLeased {
		if own := timerLeaseKey(e.DeadlineMs, e.Fencing); !d.has(own) {
			return d.ensureTimer(action, own, encodeU64(e.Fencing))
		}
		return fix{}
	}
	t, ok := parseTimerKey(key)
	last, decoded := decodeU64(value)
	if !ok || !decoded || t.kind != TimerLeaseEnd || t.atMS <= d.meta.ClockMs+maxLeaseMS {
		return fix{}
	}
	return fix{action, func(a *apply) {
		now := timerLeaseKey(a.stamp, t.first)
		stored, _ := a.s.Get(now)
		other, _ := decodeU64(stored)
		a.s.Delete(key)
		a.restoreTimer(now, encodeU64(max(last, other)))
	}}
}

// suspension replaces the timer or parked row of a job whose row is lost or unreadable.
// Using that timer would stop every replica, while removing it would erase the only record
// of which job was lost. It becomes a timer that is never due.
func (d deriver) suspension(key []byte) fix {
	tenant, jobID, ok := parseJobKey(key, KindParked)
	if t, isTimer := parseTimerKey(key); isTimer {
		tenant, jobID, ok = t.id.Tenant, t.id.JobID, t.kind == TimerRecurring || t.kind == TimerExpand || t.kind == TimerResume
	}
	suspended := timerJobKey(maxInstantMS, TimerExpand, tenant, jobID)
	if j, _ := d.job(tenant, jobID); !ok || j != nil || bytes.Equal(key, suspended) {
		return fix{}
	}
	return fix{storagev1.RowAction_ROW_ACTION_SUSPEND_TIMER, func(a *apply) {
		a.s.Delete(key)
		a.restoreTimer(suspended, []byte{})
	}}
}
