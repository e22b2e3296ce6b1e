package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CachedKinds are the kinds of rows worth caching after a write. Ready and leased rows
// are read again soon.
var CachedKinds = []byte{KindReady, KindLeased}

// UsageOf is the usage in a shard's row.
func UsageOf(row *storagev1.Usage) Usage { return rows.UsageOf(row) }

// ReadJob returns a job's row, nil when there is none. It must not be changed.
func ReadJob(r Reader, tenant, jobID string) *storagev1.Job { return rows.ReadJob(r, tenant, jobID) }

// ReadJobWithPhase is ReadJob for a caller that can guess the job's phase. A right guess saves a read.
func ReadJobWithPhase(r Reader, job JobRef, phaseMS int64) *storagev1.Job {
	return rows.JobWithPhase(r, JobKey(job.Tenant, job.JobID), phaseMS)
}

// MonitorValue returns the value of MonitorLabel among a job's labels, if it is there.
func MonitorValue(labels []*storagev1.KeyValue) (value string, ok bool) {
	return rows.MonitorValue(labels)
}

// Payload returns a template's payload, reading its blob row if it has one. ok is
// false if the blob is gone.
func Payload(r Reader, tenant, jobID string, incarnation uint64, t *storagev1.Template) (payload []byte, ok bool) {
	return rows.Payload(r, tenant, jobID, incarnation, t)
}

// RowLeaseBytes is an upper bound on LeaseBytes for the execution in a ready or timer row. It decodes only the blob's size.
func RowLeaseBytes(key, value []byte) int { return rows.LeaseBytes(key, value) }

// DecodeTimer reads a timer row. It reads no more of the value than the queue needs.
func DecodeTimer(key, value []byte) (TimerRef, error) { return rows.DecodeTimer(key, value) }

// TimerChange is an element of Effects.TimerChanges.
type TimerChange = rows.TimerChange

// TimerWork predicts the execution that a timer starts.
type TimerWork = rows.TimerWork

// ReadTimerWork returns the work of a timer row. For a recurring job whose timer was written below level 5, it reads one more row.
func ReadTimerWork(r Reader, key, value []byte) (TimerWork, error) {
	return rows.ReadTimerWork(r, key, value)
}

// TimerJobKey returns the key of the row from which a recurring job's timer is most likely to fire, or nil for any other timer.
func TimerJobKey(key, value []byte) []byte { return rows.TimerJobKey(key, value) }

// NewJobWork returns the work of a one-shot job that is about to be created for atMS. Its ready key lacks the incarnation.
func NewJobWork(c *storagev1.CreateJob, atMS int64) TimerWork {
	return rows.ScheduledWork(Identity{Tenant: c.Tenant, JobID: c.JobId, NominalMS: atMS}, 0, c.Template)
}

// TimerFlow describes where the execution of a job's timer will wait if it becomes ready.
type TimerFlow = rows.TimerFlow

// IsDeferring reports whether a shard's due timers are a backlog that waits for workers. meta may be nil.
func IsDeferring(meta *storagev1.Meta, nowMS int64) bool { return rows.IsDeferring(meta, nowMS) }

// MissedClockMS returns the time against which a shard decides at nowMS whether an occurrence was missed. It is nowMS unless the shard is
// deferring timers.
func MissedClockMS(meta *storagev1.Meta, nowMS int64) int64 { return rows.MissedClockMS(meta, nowMS) }

// MergeAudit adds to rec what another version of the same record knows. The first outcome
// is final, and the count only grows.
func MergeAudit(rec, other *storagev1.AuditRecord) { rows.MergeAudit(rec, other) }

// ReadTask returns the task with the given id, or nil.
func ReadTask(r Reader, id string) *storagev1.Task { return rows.ReadTask(r, id) }

// ReadMeta returns the shard's own row; that of a fresh shard when there is none.
func ReadMeta(r Reader) *storagev1.Meta { return rows.ReadMeta(r) }

// Tasks returns the shard's tasks, including finished ones that have not been swept
// yet.
func Tasks(r Reader) []*storagev1.Task { return rows.Tasks(r) }
