// Package query answers questions about one shard's jobs, executions and events. Its functions work on any consistent rows.Reader, and
// panic with keys.CorruptRow on a row that cannot be decoded. A cursor is opaque, and nil at the end. It only reads, and calls may run
// concurrently.
//
// The package is not stable: any release may change it.
package query

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// JobView is a job's current state, assembled from its rows.
type JobView struct {
	Tenant, JobID string
	// Job is the job's row with its template and its queue's retry policy filled in, without the payload.
	Job *storagev1.Job
	// Payload is set by GetJob only.
	Payload []byte
	// State is the effective one: a one-shot that has fired is EXHAUSTED.
	State storagev1.JobState
	// NextMS is the next nominal instant; 0: none is pending.
	NextMS int64
	// Execution is a one-shot job's execution, in any state. Only GetJob sets it.
	Execution *storagev1.Execution
}

// GetJob returns a job or its tombstone. ok is false if there is neither.
func GetJob(r rows.Reader, tenant, jobID string) (view JobView, ok bool) {
	j := rows.ReadJob(r, tenant, jobID)
	if j == nil {
		return JobView{}, false
	}
	t := j.Template
	view = ViewOf(search.NewFinder(r, 0), tenant, jobID, j, true)
	if view.Execution != nil {
		t = rows.JobTemplate(view.Execution)
	}
	if t != nil {
		view.Payload, _ = rows.Payload(r, tenant, jobID, j.Incarnation, t)
	}
	return view, true
}

// ViewOf assembles a view without the payload. If whole is true, it also does the more
// expensive lookup of a fired one-shot job's execution.
func ViewOf(f *search.Finder, tenant, jobID string, j *storagev1.Job, whole bool) JobView {
	v := JobView{Tenant: tenant, JobID: jobID, Job: j, State: j.State, NextMS: j.NextMs}
	if series.IsOneShot(j) && j.Template == nil && j.State != storagev1.JobState_JOB_STATE_DELETED {
		f.Spend()
		_, v.Execution = search.Waiting(f.Rows, tenant, jobID, j)
		if v.Execution != nil {
			v.NextMS = j.Schedule.GetAtMs()
		} else {
			if v.State == storagev1.JobState_JOB_STATE_ACTIVE {
				v.State = storagev1.JobState_JOB_STATE_EXHAUSTED
			}
			if whole {
				id := keys.OneShotIdentity(tenant, jobID, j)
				v.Execution, _ = f.Find(&id)
				v.Execution = withBlocker(f.Rows, v.Execution)
			}
		}
	}
	if j.Parked {
		v.NextMS, _ = series.Next(j, j.WatermarkMs)
	}
	t := j.Template
	if v.Execution != nil {
		t = rows.JobTemplate(v.Execution)
	}
	if t == nil {
		return v
	}
	slim := t.CloneVT()
	slim.Payload = nil
	j.Template, j.QueueRetry = slim, settings.ReadRetry(f.Rows, t)
	return v
}

// FinishedJob describes a job that will not fire again.
type FinishedJob struct {
	// Job is the job's row or tombstone.
	Job *storagev1.Job
	// Execution is a one-shot job's execution, if it is still stored.
	Execution *storagev1.Execution
}

// ReadFinished reports whether a job is deleted, is recurring and exhausted, or is a
// one-shot job whose execution has ended or is a dead letter. It does not scan the
// backlog.
func ReadFinished(r rows.Reader, tenant, jobID string) (FinishedJob, bool) {
	j := rows.ReadJob(r, tenant, jobID)
	switch {
	case j == nil:
		return FinishedJob{}, false
	case j.State == storagev1.JobState_JOB_STATE_DELETED:
		return FinishedJob{Job: j}, true
	case !series.IsOneShot(j):
		return FinishedJob{Job: j}, series.IsExhausted(j)
	}
	run := search.LocateOneShot(r, tenant, jobID, j)
	return FinishedJob{Job: j, Execution: run.Execution}, run.Finished
}

// RecordedUpdate returns the result of the update with an idempotency key and hash, or nil
// if there was none.
func RecordedUpdate(r rows.Reader, tenant, jobID, key string, hash []byte) *storagev1.Job {
	rec := rows.Get[storagev1.IdempotencyRecord](r, keys.Record(keys.MethodUpdate, tenant, jobID, key))
	if rec == nil || !bytes.Equal(rec.Hash, hash) {
		return nil
	}
	return rec.Job
}

// TriggerRunsTwice reports whether a trigger is new, and its job is a one-shot job that has yet to fire.
func TriggerRunsTwice(r rows.Reader, tenant, jobID, discriminator string) bool {
	j := rows.ReadJob(r, tenant, jobID)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || j.Sequence != nil {
		return false // the state machine refuses the trigger
	}
	if !series.IsOneShot(j) || search.TemplateOf(r, tenant, jobID, j) == nil {
		return false
	}
	_, isRetry := r.Get(keys.Record(keys.MethodTrigger, tenant, jobID, discriminator))
	return !isRetry
}

// MonitoredJob is a recurring job that has MonitorLabel.
type MonitoredJob struct {
	Tenant, JobID, Queue string
	// Interval is the value of the label.
	Interval string
	// SinceMS is when the job got the label. LastSuccessMS is 0 if it has not succeeded since.
	SinceMS, LastSuccessMS int64
	Paused                 bool
}

// MonitoredJobs returns the monitored jobs among a shard's first limit monitor rows, ordered by tenant and id. It leaves out
// jobs whose schedule has ended.
func MonitoredJobs(r rows.Reader, limit int) []MonitoredJob {
	var jobs []MonitoredJob
	rows.ScanKind(r, keys.KindMonitor, func(key, value []byte) bool {
		if limit--; limit < 0 {
			return false
		}
		tenant, jobID, okKey := keys.ParseJob(key, keys.KindMonitor)
		m, okValue := rows.DecodeMonitor(value)
		row, exists := r.Get(keys.Job(tenant, jobID))
		j := &storagev1.Job{}
		if !okKey || !okValue || !exists || j.UnmarshalVT(row) != nil || j.Incarnation != m.Incarnation {
			return true // verification reports damaged rows
		}
		interval, _ := rows.MonitorValue(j.Labels)
		if isPaused := j.State == storagev1.JobState_JOB_STATE_PAUSED; isPaused || j.State == storagev1.JobState_JOB_STATE_ACTIVE {
			jobs = append(jobs, MonitoredJob{
				Tenant: tenant, JobID: jobID, Queue: rows.JobQueue(j), Interval: interval, SinceMS: m.SinceMS, LastSuccessMS: m.LastSuccessMS,
				Paused: isPaused,
			})
		}
		return true
	})
	return jobs
}

// This file has the read functions that the leader's expander uses. They share their
// logic with Apply, so that its proposals are rarely refused.

// OlderHorizons returns up to limit jobs for which series.IsOlder is true, starting at
// cursor, and the next cursor, which is nil at the end. It reads at most budget rows.
func OlderHorizons(r rows.Reader, version string, cursor []byte, limit, budget int) (older []keys.JobRef, next []byte) {
	read := 0
	r.Scan(cursor, keys.PrefixEnd(keys.FirstJob()), func(key, value []byte) bool {
		if len(older) == limit || read == budget {
			next = bytes.Clone(key)
			return false
		}
		read++
		if ref, j := cronJob(r, key, value); j != nil && series.IsOlder(j, version) {
			older = append(older, ref)
		}
		return true
	})
	return older, next
}

// ScanCron calls fn for the cron jobs with their rows' keys, until it returns false.
func ScanCron(r rows.Reader, fn func(key []byte, ref keys.JobRef, j *storagev1.Job) bool) {
	r.Scan(keys.FirstJob(), keys.PrefixEnd(keys.FirstJob()), func(key, value []byte) bool {
		ref, j := cronJob(r, key, value)
		return j == nil || fn(bytes.Clone(key), ref, j)
	})
}

// cronJob decodes a job's row, or returns nil if it is not a cron job.
func cronJob(r rows.Reader, key, value []byte) (keys.JobRef, *storagev1.Job) {
	if c, ok := rows.FieldBytes(value, rows.JobSchedule, rows.ScheduleCron); ok && c == nil {
		return keys.JobRef{}, nil
	}
	ref, j := rows.DecodeJob(key, value)
	return ref, rows.WholeJob(r, key, j)
}

// ZoneChanges returns up to limit of a tenant's jobs whose occurrences were moved by
// newer time zone data, in id order from cursor. An empty tenant means all tenants. It
// reads at most budget rows, so a page may be short or empty and still have a next
// cursor.
func ZoneChanges(r rows.Reader, tenant string, cursor []byte, limit, budget int) (jobs []JobView, next []byte) {
	prefix := keys.RowsPrefix(keys.KindJob, tenant, "")
	start := prefix
	if bytes.HasPrefix(cursor, prefix) {
		start = cursor
	}
	read := 0
	r.Scan(start, keys.PrefixEnd(prefix), func(key, value []byte) bool {
		if len(jobs) == limit || read == max(budget, 1) {
			next = bytes.Clone(key)
			return false
		}
		read++
		if c, ok := rows.FieldBytes(value, rows.JobZoneChange); ok && c == nil {
			return true
		}
		if ref, j := rows.DecodeJob(key, value); j.State != storagev1.JobState_JOB_STATE_DELETED {
			j = rows.WholeJob(r, key, j)
			jobs = append(jobs, JobView{Tenant: ref.Tenant, JobID: ref.JobID, Job: j, State: j.State, NextMS: j.NextMs})
		}
		return true
	})
	return jobs, next
}
