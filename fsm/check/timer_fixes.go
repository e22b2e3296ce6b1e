package check

import (
	"bytes"
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// timerFix writes the timer that a row lacks, or corrects a timer or an index of timers.
func (d deriver) timerFix(key, value []byte) Fix {
	switch key[0] {
	case keys.KindTimer:
		return d.timerRowFix(key, value)
	case keys.KindJob:
		if tenant, jobID, ok := keys.ParseJob(key, keys.KindJob); ok {
			return d.jobTimerFix(tenant, jobID)
		}
	case keys.KindParked:
		if tenant, jobID, ok := keys.ParseJob(key, keys.KindParked); ok {
			if j, readable := d.job(tenant, jobID); readable && !j.GetParked() {
				return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
			}
		}
	case keys.KindSettings:
		if p, ok := pauseIn(key, value); ok && p.TimerKey() != nil {
			return d.ensureTimer(storagev1.RowAction_ROW_ACTION_PAUSE_TIMER, p.TimerKey(), []byte{})
		}
	case keys.KindRetrying:
		if id, ok := keys.ParseExecution(key, keys.KindRetrying); ok && d.indexedRetry(&id) == nil {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_RETRY_INDEX, key)
		}
	case keys.KindRun:
		id, run := decodeRun(key, value)
		if atMS := cmp.Or(missingWake(d.r, id, run), run.GetWakeMs()); atMS != 0 {
			return d.ensureTimer(actionSchedule, wakeTimer(atMS, id), []byte{})
		}
	case keys.KindReady, keys.KindHeld:
		if e := rows.ExecutionIn(key, value); e != nil {
			if at, ok := startDeadlineOf(d.r, e); ok {
				id := keys.IdentityOf(e)
				return d.ensureTimer(storagev1.RowAction_ROW_ACTION_DEADLINE_TIMER, keys.ExecutionTimer(at, keys.TimerStartDeadline, &id),
					keys.Ready(e))
			}
		}
	}
	return Fix{}
}

// ensureTimer writes a timer unless it is stored with that value.
func (d deriver) ensureTimer(action storagev1.RowAction, key, value []byte) Fix {
	if stored, ok := d.r.Get(key); ok && bytes.Equal(stored, value) {
		return Fix{}
	}
	return Fix{action, func(w FixTarget) { w.RestoreTimer(key, value) }}
}

// jobTimer returns the one timer that a job's row calls for, or a nil key. The timer of a
// waiting one-shot job is not derived: it holds the job's execution.
func (d deriver) jobTimer(tenant, jobID string, j *storagev1.Job) (key, value []byte) {
	switch {
	case j.GetState() == storagev1.JobState_JOB_STATE_PAUSED && j.Pause.GetUntilMs() != 0:
		return keys.JobTimer(j.Pause.UntilMs, keys.TimerResume, tenant, jobID), []byte{}
	case j.GetState() != storagev1.JobState_JOB_STATE_ACTIVE || series.IsOneShot(j) || series.TimerAt(j) == 0:
		return nil, nil
	case j.NextMs == 0:
		return keys.JobTimer(j.TimerMs, keys.TimerExpand, tenant, jobID), []byte{}
	}
	key = keys.JobTimer(series.TimerAt(j), keys.TimerRecurring, tenant, jobID)
	if stored, ok := d.r.Get(key); ok && isTimerValueOf(j, stored) {
		return key, stored
	}
	return key, rows.RecurringTimerAt(d.meta.GetLevel(), j, j.PhaseMs, series.TimerAt(j))
}

// jobTimerFix writes a job's timer or parked row. An active job that has forgotten its
// next occurrence gets it from its schedule and watermark.
func (d deriver) jobTimerFix(tenant, jobID string) Fix {
	const action = storagev1.RowAction_ROW_ACTION_JOB_TIMER
	j, _ := d.job(tenant, jobID)
	key, value := d.jobTimer(tenant, jobID, j)
	switch {
	case j.GetState() == storagev1.JobState_JOB_STATE_PAUSED && key != nil:
		return d.ensureTimer(storagev1.RowAction_ROW_ACTION_PAUSE_TIMER, key, value)
	case j.GetState() != storagev1.JobState_JOB_STATE_ACTIVE || series.IsOneShot(j) || j.Template == nil:
		return Fix{}
	case j.Parked && key == nil && !d.has(keys.Parked(tenant, jobID)):
		return Fix{action, func(w FixTarget) { w.Set(keys.Parked(tenant, jobID), []byte{}) }}
	case j.Parked, j.NextMs != 0 && j.NextMs <= j.WatermarkMs:
		return Fix{}
	case key != nil:
		return d.ensureTimer(action, key, value)
	case j.Horizon != nil && series.ValidHorizon(j.Horizon, j.WatermarkMs) != nil:
		return Fix{}
	}
	return Fix{action, func(w FixTarget) {
		w.Rearm(tenant, jobID, j)
	}}
}

// pauseIn returns the pause in a settings row. ok is false if it cannot be decoded.
func pauseIn(key, value []byte) (p settings.Pause, ok bool) {
	s, ok := settings.Decode(key, value)
	p, k := s.Pause(), keys.Read(key, keys.KindSettings)
	k.Byte()
	return p, ok && p.Name == k.Name()
}

// timerRowFix removes or corrects a timer that does not match its job or execution. If the
// timer is right, it lowers the low-water mark to it.
func (d deriver) timerRowFix(key, value []byte) Fix {
	t, ok := keys.ParseTimer(key)
	if !ok {
		return Fix{}
	}
	var f Fix
	switch t.Kind {
	case keys.TimerRecurring, keys.TimerExpand, keys.TimerResume:
		j, readable := d.job(t.ID.Tenant, t.ID.JobID)
		if !readable {
			return Fix{}
		}
		want, wantValue := d.jobTimer(t.ID.Tenant, t.ID.JobID, j)
		if !bytes.Equal(want, key) {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
		}
		f = d.ensureTimer(storagev1.RowAction_ROW_ACTION_JOB_TIMER, key, wantValue)
	case keys.TimerPauseEnd:
		settings := keys.Settings(t.Scope, t.Name)
		stored, exists := d.r.Get(settings)
		if p, readable := pauseIn(settings, stored); !exists || readable && !bytes.Equal(p.TimerKey(), key) {
			return removal(storagev1.RowAction_ROW_ACTION_REMOVE_TIMER, key)
		}
	case keys.TimerRetry:
		f = d.retryFix(key, value, &t)
	case keys.TimerOneShot, keys.TimerLeaseEnd, keys.TimerStartDeadline, keys.TimerWake:
	}
	if f.Needed() || t.AtMS >= d.meta.LowWaterMs {
		return f
	}
	return Fix{storagev1.RowAction_ROW_ACTION_LOW_WATER, func(w FixTarget) {
		w.RewindTimers(t.AtMS, key, value)
	}}
}

// indexedRetry returns the key of the timer that an execution's retry index row refers
// to, or nil if either is missing.
func (d deriver) indexedRetry(id *keys.Identity) []byte {
	value, _ := d.r.Get(keys.OfExecution(keys.KindRetrying, id))
	k := keys.ReadPart(value)
	if key := keys.ExecutionTimer(k.Time(), keys.TimerRetry, id); k.End() && d.has(key) {
		return key
	}
	return nil
}

// retryFix indexes a retry's timer, which holds its execution, and moves it to the time
// that the execution names. It leaves a second copy of an indexed timer alone.
func (d deriver) retryFix(key, value []byte, t *keys.Timer) Fix {
	e := rows.ExecutionIn(key, value)
	if e == nil || d.indexedRetry(&t.ID) != nil {
		return Fix{}
	}
	want := keys.ExecutionTimer(e.ReadyMs, keys.TimerRetry, &t.ID)
	if !bytes.Equal(want, key) && d.has(want) {
		return Fix{}
	}
	value = bytes.Clone(value)
	return Fix{storagev1.RowAction_ROW_ACTION_RETRY_TIMER, func(w FixTarget) {
		w.Delete(key)
		w.RestoreTimer(want, value)
		w.Set(keys.OfExecution(keys.KindRetrying, &t.ID), keys.AppendTime(nil, e.ReadyMs))
	}}
}

// leaseFix gives a lease a timer of its own, or makes a lease-end timer that is later than
// any lease can last due now. Either reschedules itself if its leases are still valid.
// Whether another timer covers the lease cannot be rechecked without a scan, but a second
// one is harmless.
func (d deriver) leaseFix(key, value []byte) Fix {
	const action = storagev1.RowAction_ROW_ACTION_LEASE_TIMER
	if e := rows.ExecutionIn(key, value); e != nil && key[0] == keys.KindLeased {
		if own := keys.LeaseTimer(e.DeadlineMs, e.Fencing); !d.has(own) {
			return d.ensureTimer(action, own, rows.EncodeU64(e.Fencing))
		}
		return Fix{}
	}
	t, ok := keys.ParseTimer(key)
	last, decoded := rows.DecodeU64(value)
	if !ok || !decoded || t.Kind != keys.TimerLeaseEnd || t.AtMS <= d.meta.ClockMs+bound.MaxLeaseMS {
		return Fix{}
	}
	return Fix{action, func(w FixTarget) {
		now := keys.LeaseTimer(w.StampMS(), t.First)
		stored, _ := w.Get(now)
		other, _ := rows.DecodeU64(stored)
		w.Delete(key)
		w.RestoreTimer(now, rows.EncodeU64(max(last, other)))
	}}
}

// suspension replaces the timer or parked row of a job whose row is lost or unreadable.
// Using that timer would stop every replica, while removing it would erase the only record
// of which job was lost. It becomes a timer that is never due.
func (d deriver) suspension(key []byte) Fix {
	tenant, jobID, ok := keys.ParseJob(key, keys.KindParked)
	if t, isTimer := keys.ParseTimer(key); isTimer {
		tenant, jobID, ok = t.ID.Tenant, t.ID.JobID, t.Kind == keys.TimerRecurring || t.Kind == keys.TimerExpand || t.Kind == keys.TimerResume
	}
	suspended := keys.JobTimer(bound.MaxInstantMS, keys.TimerExpand, tenant, jobID)
	if j, _ := d.job(tenant, jobID); !ok || j != nil || bytes.Equal(key, suspended) {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_SUSPEND_TIMER, func(w FixTarget) {
		w.Delete(key)
		w.RestoreTimer(suspended, []byte{})
	}}
}
