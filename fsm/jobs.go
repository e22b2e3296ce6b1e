package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	"github.com/carillon-scheduler/carillon/fsm/internal/settings"
	"github.com/carillon-scheduler/carillon/fsm/internal/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// DeadGroupID identifies the dead letters that have the same reason and error pattern.
func DeadGroupID(reason storagev1.DeadReason, pattern string) string {
	return filters.DeadGroupID(reason, pattern)
}

// ErrorPattern replaces the words of an error that usually differ between occurrences of one
// problem with "*": those that contain a digit or an "@". Status codes and names such as
// "sha256" are kept.
func ErrorPattern(text string) string { return filters.ErrorPattern(text) }

// HousekeepDue reports whether a Housekeep command at nowMS would change anything, so
// that idle shards need no log entries.
func HousekeepDue(r Reader, nowMS, eventsMaxAgeMS int64) bool {
	return rows.HousekeepDue(r, nowMS, eventsMaxAgeMS)
}

// IsKeyed reports whether a create has a unique or debounce key.
func IsKeyed(c *storagev1.CreateJob) bool { return spec.IsKeyed(c) }

// BackfillTaskID returns the task id of a backfill of one incarnation of a job.
func BackfillTaskID(tenant, jobID string, incarnation uint64, id string) string {
	return recurring.BackfillTaskID(tenant, jobID, incarnation, id)
}

// BackoffMS is the delay, jitter included, that a leased execution's retry policy applies if its current attempt fails.
func BackoffMS(e *storagev1.Execution) int64 { return spec.BackoffMS(e) }

// RetryOf returns the retry policy that applies to e. For an execution that is not running or
// finished, call [ReadNextRetry] first.
func RetryOf(e *storagev1.Execution) *storagev1.RetryPolicy { return spec.RetryOf(e) }

// IsLastChance reports whether a leased execution would become a dead letter if its lease expired.
func IsLastChance(e *storagev1.Execution) bool { return spec.IsLastChance(e) }

// ReadNextRetry gives a pending execution the retry policy that its next attempt would have under
// the current settings of its queue. It does nothing if e is nil, running or finished.
func ReadNextRetry(r Reader, e *storagev1.Execution) {
	switch e.GetState() {
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING, storagev1.ExecutionState_EXECUTION_STATE_READY,
		storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
		spec.PrepareRetry(e, settings.ReadRetry(r, e.Template))
	default:
	}
}

// ReadCancellation marks a pending execution as cancelled if its job has been deleted. A delete may leave such a row for the next
// claim or sweep to remove, but it can never start. It does nothing if e is nil, running or finished.
func ReadCancellation(r Reader, e *storagev1.Execution) { query.ReadCancellation(r, e) }

// EffectiveRetry returns a job's retry policy, with the values of its queue's or else the defaults in the fields that it
// does not set itself. Either argument may be nil. The result must not be modified.
func EffectiveRetry(t *storagev1.Template, queue *storagev1.RetryPolicy) *storagev1.RetryPolicy {
	return spec.EffectiveRetry(t, queue)
}

// StartsOnce reports whether e becomes a dead letter if a worker releases it after starting it.
func StartsOnce(e *storagev1.Execution) bool { return spec.StartsOnce(e) }

// OnlyAttemptError is the error of an execution whose only attempt was released after it had started.
const OnlyAttemptError = spec.OnlyAttemptError

// IsHashOf reports whether a stored hash is that of the request c, whichever defaults the request was accepted with.
func IsHashOf(stored []byte, c *storagev1.CreateJob) bool { return spec.IsHashOf(stored, c) }

// DeadReason says why e is a dead letter; unspecified when it is none.
func DeadReason(e *storagev1.Execution) storagev1.DeadReason { return spec.DeadReason(e) }

// PassOver returns which of a recurring job's occurrences its catch-up policy skips at
// nowMS: all up to untilMS, except the last of them if it is at or after keepFromMS.
func PassOver(j *storagev1.Job, nowMS int64) (untilMS, keepFromMS int64) {
	return series.PassOver(j, nowMS)
}

// Whys are the reasons in the order in which Meta.skipped_by counts them. Level 1 stores
// one count for each, so a later reason needs a field of its own.
var Whys = series.Whys

// IsOlder reports whether a job can still fire and has a horizon computed with time
// zone data older than version.
func IsOlder(j *storagev1.Job, version string) bool { return series.IsOlder(j, version) }

// CountEvery counts the instants of an interval schedule.
func CountEvery(e *storagev1.Every, fromMS, toMS int64) uint64 {
	return series.CountEvery(e, fromMS, toMS)
}

// EveryAfter returns the first occurrence after afterMS of an interval schedule, which
// must have an anchor. ok is false if there is none. It ignores max_runs.
func EveryAfter(e *storagev1.Every, afterMS int64) (atMS int64, ok bool) {
	return series.EveryAfter(e, afterMS)
}

// RedefinedMS returns a time after which a recurring job has had its current occurrences,
// queue and retention. It is the time of creation if they never changed.
func RedefinedMS(j *storagev1.Job) int64 { return series.RedefinedMS(j) }

// PurgedToMS returns the latest scheduled time of a job whose dead letter may have been
// purged, or 0. If j is nil, the result covers only the purges that jobs do not record.
func PurgedToMS(meta *storagev1.Meta, j *storagev1.Job) int64 { return series.PurgedToMS(meta, j) }

func OwnRetryFields(p *storagev1.RetryPolicy) spec.RetryFields { return spec.OwnRetryFields(p) }
