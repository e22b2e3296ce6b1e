package fsm

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	eventRecordSchema  protowire.Number = 1
	eventRecordHistory protowire.Number = 5
)

// EventQuery selects events from a shard's log, and bounds the work of reading them.
type EventQuery struct {
	// Offset and Index locate the first event to consider.
	Offset uint64
	Index  uint32
	// SinceMS excludes earlier events.
	SinceMS int64
	// Types, unless it is empty, excludes events of other types. They are not decoded.
	Types []storagev1.EventType
	// Match selects among the remaining events. It must not retain its argument.
	Match func(*storagev1.Event) bool
	// The scan ends after MaxEvents results, or after the record that reaches MaxBytes.
	MaxEvents, MaxBytes int
}

// LoggedEvent is an event together with the fields of its record.
type LoggedEvent struct {
	*storagev1.Event
	Position EventPosition
	Schema   uint32
	History  uint64
}

// EventScan is the result of ScanEvents.
type EventScan struct {
	Events []LoggedEvent
	// Offset and Index locate the first event that was not considered.
	Offset uint64
	Index  uint32
	// Bytes is the size of the records that were read.
	Bytes int
}

// ScanEvents reads the event log forward. The caller must have checked that q.Offset has
// not been trimmed.
func ScanEvents(r Reader, q EventQuery) EventScan {
	scan := EventScan{Offset: q.Offset, Index: q.Index}
	r.Scan(EventKey(q.Offset), []byte{KindEvent + 1}, func(key, record []byte) bool {
		if !bytes.Equal(key, EventKey(scan.Offset)) { // offsets are consecutive
			panic(corrupt(key))
		}
		scan.Bytes += len(record)
		if scan.readRecord(&q, key, record) {
			scan.Offset, scan.Index = scan.Offset+1, 0
		}
		return len(scan.Events) < q.MaxEvents && scan.Bytes < q.MaxBytes
	})
	return scan
}

// readRecord collects a record's events from s.Index on, and reports whether it reached
// the record's end.
func (s *EventScan) readRecord(q *EventQuery, key, record []byte) (finished bool) {
	atMS := timeOfRecord(key, record)
	if atMS < q.SinceMS {
		return true
	}
	schema, _ := fieldVarint(record, eventRecordSchema)
	history, _ := fieldVarint(record, eventRecordHistory)
	var candidate storagev1.Event
	finished = true
	eachEvent(key, record, func(index uint32, t storagev1.EventType, encoded []byte) {
		if index < s.Index {
			return
		}
		if len(s.Events) == q.MaxEvents {
			finished = false
			return
		}
		if s.Index++; len(q.Types) > 0 && !slices.Contains(q.Types, t) {
			return
		}
		// The candidate's strings point into the record, so a rejected event allocates nothing.
		candidate.Reset()
		mustDecode(key, encoded, candidate.UnmarshalVTUnsafe)
		if !q.Match(&candidate) {
			return
		}
		ev := &storagev1.Event{}
		mustDecode(key, bytes.Clone(encoded), ev.UnmarshalVTUnsafe)
		s.Events = append(s.Events, LoggedEvent{ev, EventPosition{atMS, s.Offset, index}, uint32(schema), history})
	})
	return finished
}

// SeekEvents returns the offset of the first record at or after atMS, or the end of the
// log. Events before knownFromMS may have been trimmed; it is 0 if none has.
func SeekEvents(r Reader, atMS int64) (offset uint64, knownFromMS int64) {
	meta := ReadMeta(r)
	return eventsEnd(r, meta, EventPosition{AtMS: atMS}), eventsKnownFrom(r, meta)
}
