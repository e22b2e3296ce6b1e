package query

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The event log has no event for a failed attempt, only for the state that follows it,
// and a retry without a delay looks like any other READY. Failures are therefore found
// in two steps. ScanFailures collects the events that may record one, and
// FailureEvent.Attempt checks each against the execution's stored attempts.

const (
	// Rows can only be scanned forward, so ScanFailures goes back in chunks of records.
	firstEventChunk = 8
	maxEventChunk   = 1024
)

// EventPosition locates an event in a shard's log. Positions are ordered by time first,
// which agrees with the order of offsets.
type EventPosition struct {
	AtMS   int64
	Offset uint64
	// Index is the event's position in its record.
	Index uint32
}

// Compare returns -1 if p is before q, +1 if it is after q, and otherwise 0.
func (p EventPosition) Compare(q EventPosition) int {
	return cmp.Or(cmp.Compare(p.AtMS, q.AtMS), cmp.Compare(p.Offset, q.Offset), cmp.Compare(p.Index, q.Index))
}

// FailureQuery selects a part of a shard's event log, and bounds the work of reading it.
type FailureQuery struct {
	Tenant string
	// JobID may be empty.
	JobID   string
	SinceMS int64
	// Before excludes this position and all later ones. It need not be that of an event.
	Before EventPosition
	// MaxEvents limits the results, and MaxBytes the size of the records that are read.
	// The newest few records are read whatever their size.
	MaxEvents, MaxBytes int
	// Types, unless it is empty, selects the events of these types instead of failures.
	Types EventTypes
	// Steps makes Types select only the events of workflow steps, which it otherwise leaves out.
	Steps bool
}

// EventTypes is a set of event types, in which type t is the bit 1<<t.
type EventTypes uint64

// FailureEvent is an event that may record a failed, timed-out or lost attempt.
type FailureEvent struct {
	Position EventPosition
	ID       keys.Identity
	// Fencing identifies the attempt within its shard.
	Fencing uint64

	eventType storagev1.EventType
	number    uint32
}

// FailureScan is the result of ScanFailures.
type FailureScan struct {
	// Events are ordered newest first.
	Events []FailureEvent
	// More means that a bound ended the scan. Events is then complete back to Reached,
	// which is the Before of the query that continues it.
	More    bool
	Reached EventPosition
	// KnownFromMS is the time from which no event has been trimmed, or 0 if none has.
	KnownFromMS int64
}

// ScanFailures reads the event log backward and returns the events that may record
// failures.
func ScanFailures(r rows.Reader, q FailureQuery) FailureScan {
	meta := rows.ReadMeta(r)
	scan := FailureScan{KnownFromMS: eventsKnownFrom(r, meta)}
	end, budget := eventsEnd(r, meta, q.Before), q.MaxBytes
	for records := uint64(firstEventChunk); end > meta.EventTrimmed; {
		start := end - min(records, end-meta.EventTrimmed)
		maxBytes := budget
		if !scan.More { // the first chunk guarantees progress
			maxBytes = math.MaxInt
		}
		chunk := readFailureChunk(r, &q, start, end, maxBytes)
		if chunk.size > maxBytes {
			return scan
		}
		scan.Events = append(scan.Events, chunk.events...)
		scan.More, scan.Reached = true, EventPosition{AtMS: chunk.firstMS, Offset: start}
		if len(scan.Events) > q.MaxEvents {
			scan.Events = scan.Events[:q.MaxEvents]
			scan.Reached = scan.Events[q.MaxEvents-1].Position
			return scan
		}
		if chunk.firstMS < q.SinceMS {
			break
		}
		budget -= chunk.size
		fitting := max(budget, 0) / (chunk.size/int(end-start) + 1)
		records, end = min(2*records, maxEventChunk, uint64(fitting)), start
		if records == 0 && end > meta.EventTrimmed {
			return scan
		}
	}
	scan.More, scan.Reached = false, EventPosition{}
	return scan
}

// eventsKnownFrom returns a time from which the log has every event, or 0 if it was
// never trimmed.
func eventsKnownFrom(r rows.Reader, meta *storagev1.Meta) int64 {
	switch {
	case meta.EventTrimmed == 0:
		return 0
	case meta.EventTrimmedMs != 0:
		return meta.EventTrimmedMs + 1
	case meta.EventTrimmed < meta.EventOffset: // level 1 does not record the time
		return EventTime(r, meta.EventTrimmed) + 1
	default:
		return meta.ClockMs + 1
	}
}

// eventsEnd returns the offset after the last record that begins before a position.
func eventsEnd(r rows.Reader, meta *storagev1.Meta, before EventPosition) uint64 {
	if before.AtMS > meta.ClockMs {
		return meta.EventOffset
	}
	return meta.EventTrimmed + uint64(sort.Search(int(meta.EventOffset-meta.EventTrimmed), func(i int) bool {
		offset := meta.EventTrimmed + uint64(i)
		return EventPosition{AtMS: EventTime(r, offset), Offset: offset}.Compare(before) >= 0
	}))
}

// EventTime returns the time of the record at offset, or 0 if there is none.
func EventTime(r rows.Reader, offset uint64) int64 {
	key := keys.Event(offset)
	record, _ := r.Get(key)
	return timeOfRecord(key, record)
}

func timeOfRecord(key, record []byte) int64 {
	atMS, ok := rows.FieldVarint(record, rows.EventRecordAtMS)
	if !ok {
		panic(keys.Corrupt(key))
	}
	return int64(atMS)
}

// failureChunk is what a range of records holds.
type failureChunk struct {
	// events are ordered newest first.
	events []FailureEvent
	// firstMS is the time of the oldest record, and size the number of bytes read.
	firstMS int64
	size    int
}

// readFailureChunk reads the records in [start, end). It gives up once their size
// exceeds maxBytes.
func readFailureChunk(r rows.Reader, q *FailureQuery, start, end uint64, maxBytes int) (chunk failureChunk) {
	offset, appendEvents := start, appendFailureEvents
	if q.Types != 0 {
		appendEvents = appendEventsOfTypes
	}
	r.Scan(keys.Event(start), keys.Event(end), func(key, record []byte) bool {
		if chunk.size += len(record); chunk.size > maxBytes {
			return false
		}
		at := EventPosition{AtMS: timeOfRecord(key, record), Offset: offset}
		if offset == start {
			chunk.firstMS = at.AtMS
		}
		if offset++; at.AtMS >= q.SinceMS {
			chunk.events = appendEvents(chunk.events, q, at, key, record)
		}
		return true
	})
	slices.Reverse(chunk.events)
	return chunk
}

// appendFailureEvents appends the matching events of the record at a position. Only the
// first event after the end of a lease counts: LOST, for example, can be followed by
// DEAD, and RELEASED by READY.
func appendFailureEvents(events []FailureEvent, q *FailureQuery, at EventPosition, key, record []byte) []FailureEvent {
	var seen map[uint64]bool
	eachEvent(key, record, func(index uint32, t storagev1.EventType, encoded []byte) {
		isReleased := t == storagev1.EventType_EVENT_TYPE_RELEASED
		if !isReleased && !mayRecordFailure(t) {
			return
		}
		fencing, _ := rows.FieldVarint(encoded, eventFencing)
		if fencing == 0 || seen[fencing] {
			return
		}
		if seen == nil {
			seen = map[uint64]bool{}
		}
		seen[fencing], at.Index = true, index
		if isReleased || at.Compare(q.Before) >= 0 {
			return
		}
		if ev := decodeEvent(key, encoded); ev.Tenant == q.Tenant && (q.JobID == "" || ev.JobId == q.JobID) {
			events = append(events, FailureEvent{Position: at, ID: eventIdentity(ev), Fencing: fencing, eventType: t, number: ev.Attempt})
		}
	})
	return events
}

// appendEventsOfTypes is appendFailureEvents for a query with Types. It leaves out ranges of skipped occurrences, which have no
// execution.
func appendEventsOfTypes(events []FailureEvent, q *FailureQuery, at EventPosition, key, record []byte) []FailureEvent {
	eachEvent(key, record, func(index uint32, t storagev1.EventType, encoded []byte) {
		if at.Index = index; q.Types&(1<<t) == 0 || at.Compare(q.Before) >= 0 {
			return
		}
		ev := decodeEvent(key, encoded)
		isRange := t == storagev1.EventType_EVENT_TYPE_SKIPPED && ev.Kind == storagev1.ExecutionKind_EXECUTION_KIND_UNSPECIFIED
		isStep := ev.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP
		if ev.Tenant == q.Tenant && (q.JobID == "" || ev.JobId == q.JobID) && !isRange && isStep == q.Steps {
			events = append(events, FailureEvent{Position: at, ID: eventIdentity(ev), Fencing: ev.Fencing, eventType: t, number: ev.Attempt})
		}
	})
	return events
}

func mayRecordFailure(t storagev1.EventType) bool {
	return t == storagev1.EventType_EVENT_TYPE_LOST || t == storagev1.EventType_EVENT_TYPE_TIMED_OUT ||
		stateAfterFailure(t) != storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED
}

// stateAfterFailure returns the Attempt.State of a worker's failure that causes an event
// of type t, or UNSPECIFIED if there is no such failure.
func stateAfterFailure(t storagev1.EventType) storagev1.ExecutionState {
	switch t {
	case storagev1.EventType_EVENT_TYPE_RETRYING:
		return storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	case storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_STEP_FAILED:
		return storagev1.ExecutionState_EXECUTION_STATE_DEAD
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD:
		return storagev1.ExecutionState_EXECUTION_STATE_READY
	case storagev1.EventType_EVENT_TYPE_CANCELLED:
		return storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
	default:
		return storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED
	}
}

// Attempt returns the unsuccessful attempt that ended with the event, or nil if the
// event had another cause. e is the event's execution, or nil if it is no longer stored.
//
// If the attempt is no longer stored, the result has only a number and an outcome. A
// failure that was retried without a delay cannot be recognized then.
func (f *FailureEvent) Attempt(e *storagev1.Execution) *storagev1.Attempt {
	var stored *storagev1.Attempt
	for _, at := range e.GetAttempts() {
		if at.Fencing == f.Fencing {
			stored = at
		}
	}
	implied := func(outcome storagev1.Outcome) *storagev1.Attempt {
		return cmp.Or(stored, &storagev1.Attempt{Number: f.number, Outcome: outcome})
	}
	switch t := f.eventType; {
	case t == storagev1.EventType_EVENT_TYPE_LOST:
		return implied(storagev1.Outcome_OUTCOME_LOST)
	case t == storagev1.EventType_EVENT_TYPE_TIMED_OUT:
		return implied(storagev1.Outcome_OUTCOME_TIMED_OUT)
	case stored == nil && (t == storagev1.EventType_EVENT_TYPE_RETRYING || stateAfterFailure(t) == storagev1.ExecutionState_EXECUTION_STATE_DEAD):
		return implied(storagev1.Outcome_OUTCOME_FAILED)
	case stored == nil, stored.EndedMs != f.Position.AtMS, stored.State != stateAfterFailure(t):
		return nil
	case stored.Outcome == storagev1.Outcome_OUTCOME_FAILED, stored.Outcome == storagev1.Outcome_OUTCOME_FAILED_FINAL:
		return stored
	default:
		return nil
	}
}
