package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Failure says why an execution is a dead letter, or is being retried.
type Failure = filters.Failure

// Selects reports whether an execution matches a selection.
func Selects(r Reader, s *storagev1.Selection, e *storagev1.Execution) bool {
	return filters.Selects(r, s, e)
}

// SelectsJob reports whether a job in a queue matches a selection's tenant, queue, job id, id prefix and labels.
func SelectsJob(s *storagev1.Selection, job JobRef, queue string, labels []*storagev1.KeyValue) bool {
	return filters.SelectsJob(s, job, queue, labels)
}

// MayHaveState reports whether an execution in this state can match a selection.
func MayHaveState(s *storagev1.Selection, state storagev1.ExecutionState) bool {
	return filters.MayHaveState(s, state)
}

// SelectsAttempt reports whether a failed attempt of e matches a selection. The attempt provides the time, the error and the group.
func SelectsAttempt(r Reader, s *storagev1.Selection, e *storagev1.Execution, at *storagev1.Attempt) bool {
	return filters.SelectsAttempt(r, s, e, at)
}

// FailureOf returns false unless e is dead or is being retried.
func FailureOf(r Reader, e *storagev1.Execution) (f Failure, ok bool) { return filters.FailureOf(r, e) }

// FailedAttempt returns the attempt because of which e is dead or is being retried, or nil.
func FailedAttempt(e *storagev1.Execution) *storagev1.Attempt { return filters.FailedAttempt(e) }

// ScanRetried is ScanDead for the unfinished executions whose last attempt failed.
func ScanRetried(r Reader, filter *storagev1.Selection, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	return query.ScanRetried(r, filter, maxRows, maxBytes, fn)
}

// ReadSelectedHistory is ReadHistory with an optional selection and order. Unless where is nil, the page has only the executions that
// match, so it may be short or empty and still have a next cursor.
func ReadSelectedHistory(r Reader, job JobRef, where *storagev1.Selection, isNewestFirst bool, cursor []byte, limit int) *History {
	return query.ReadSelectedHistory(r, job, where, isNewestFirst, cursor, limit)
}
