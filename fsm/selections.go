package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Failure says why an execution is a dead letter, or is being retried.
type Failure = filters.Failure

// FilterOf returns the filter that matches the executions of a selection.
func FilterOf(s *storagev1.Selection) ExecutionFilter { return query.FilterOf(s) }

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
func ScanRetried(r Reader, filter ExecutionFilter, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	return query.ScanRetried(r, filter, maxRows, maxBytes, fn)
}

// ReadSelectedHistory is ReadHistory for the job of a filter, optionally with the latest nominal time first. If the filter has a Selection,
// the page has only the executions that match, so it may be short or empty and still have a next cursor.
func ReadSelectedHistory(r Reader, filter ExecutionFilter, isNewestFirst bool, cursor []byte, limit int) *History {
	return query.ReadSelectedHistory(r, filter, isNewestFirst, cursor, limit)
}
