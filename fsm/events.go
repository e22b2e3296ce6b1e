package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ScanAudit calls fn for the audit records with keys in [start, end), newest first, until
// it returns false. fn may keep the record, but not the key.
func ScanAudit(r Reader, start, end []byte, fn func(key []byte, rec *storagev1.AuditRecord) bool) (err error) {
	return query.ScanAudit(r, start, end, fn)
}

// Changes calls fn for each event from fromOffset on that ends an execution, or that
// creates, changes or removes a job. For an event of a job, only the tenant, job id and
// incarnation of id are set, and ended is false.
//
// It returns the offset to continue from. missed means that fn has not seen every such
// event before that offset, because the log was trimmed or had more than maxBytes of
// new records.
func Changes(r Reader, fromOffset uint64, maxBytes int, fn func(id Identity, ended bool)) (next uint64, missed bool) {
	return query.Changes(r, fromOffset, maxBytes, fn)
}

// EventQuery selects events from a shard's log, and bounds the work of reading them.
type EventQuery = query.EventQuery

// LoggedEvent is an event together with the fields of its record.
type LoggedEvent = query.LoggedEvent

// EventScan is the result of ScanEvents.
type EventScan = query.EventScan

// ScanEvents reads the event log forward. The caller must have checked that q.Offset has
// not been trimmed.
func ScanEvents(r Reader, q EventQuery) EventScan { return query.ScanEvents(r, q) }

// SeekEvents returns the offset of the first record at or after atMS, or the end of the
// log. Events before knownFromMS may have been trimmed; it is 0 if none has.
func SeekEvents(r Reader, atMS int64) (offset uint64, knownFromMS int64) {
	return query.SeekEvents(r, atMS)
}

// Events calls fn for the event records from offset on, until it returns false. Records below meta.event_trimmed are
// gone.
func Events(r Reader, fromOffset uint64, fn func(offset uint64, record *storagev1.EventRecord) bool) {
	query.Events(r, fromOffset, fn)
}

// EventPosition locates an event in a shard's log. Positions are ordered by time first,
// which agrees with the order of offsets.
type EventPosition = query.EventPosition

// FailureQuery selects a part of a shard's event log, and bounds the work of reading it.
type FailureQuery = query.FailureQuery

// FailureEvent is an event that may record a failed, timed-out or lost attempt.
type FailureEvent = query.FailureEvent

// FailureScan is the result of ScanFailures.
type FailureScan = query.FailureScan

// ScanFailures reads the event log backward and returns the events that may record
// failures.
func ScanFailures(r Reader, q FailureQuery) FailureScan { return query.ScanFailures(r, q) }

// EventTime returns the time of the record at offset, or 0 if there is none.
func EventTime(r Reader, offset uint64) int64 { return query.EventTime(r, offset) }
