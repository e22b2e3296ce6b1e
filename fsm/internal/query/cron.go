package query

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file has the read functions that the leader's expander uses. They share their
// logic with Apply, so that its proposals are rarely refused.

// OlderHorizons returns up to limit jobs for which IsOlder is true, starting at
// cursor, and the next cursor, which is nil at the end.
func OlderHorizons(r rows.Reader, version string, cursor []byte, limit, budget int) (older []keys.JobRef, next []byte) {
	read := 0
	r.Scan(cursor, keys.PrefixEnd(keys.FirstJob()), func(key, value []byte) bool {
		if len(older) == limit || read == budget {
			next = bytes.Clone(key)
			return false
		}
		read++
		if ref, j := cronJob(key, value); j != nil && series.IsOlder(j, version) {
			older = append(older, ref)
		}
		return true
	})
	return older, next
}

// ScanCron calls fn for the cron jobs with their rows' keys, until it returns false.
func ScanCron(r rows.Reader, fn func(key []byte, ref keys.JobRef, j *storagev1.Job) bool) {
	r.Scan(keys.FirstJob(), keys.PrefixEnd(keys.FirstJob()), func(key, value []byte) bool {
		ref, j := cronJob(key, value)
		return j == nil || fn(bytes.Clone(key), ref, j)
	})
}

// cronJob decodes a job's row, or returns nil if it is not a cron job.
func cronJob(key, value []byte) (keys.JobRef, *storagev1.Job) {
	if c, ok := rows.FieldBytes(value, rows.JobSchedule, rows.ScheduleCron); ok && c == nil {
		return keys.JobRef{}, nil
	}
	return rows.DecodeJob(key, value)
}

// ZoneChanges returns up to limit of a tenant's jobs whose occurrences were moved by
// newer time zone data, in id order from cursor.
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
			jobs = append(jobs, JobView{Tenant: ref.Tenant, JobID: ref.JobID, Job: j, State: j.State, NextMS: j.NextMs})
		}
		return true
	})
	return jobs, next
}
