package query

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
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
func ScanEvents(r rows.Reader, q EventQuery) EventScan {
	scan := EventScan{Offset: q.Offset, Index: q.Index}
	r.Scan(keys.Event(q.Offset), []byte{keys.KindEvent + 1}, func(key, record []byte) bool {
		if !bytes.Equal(key, keys.Event(scan.Offset)) { // offsets are consecutive
			panic(keys.Corrupt(key))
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
	schema, _ := rows.FieldVarint(record, eventRecordSchema)
	history, _ := rows.FieldVarint(record, eventRecordHistory)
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
		rows.MustDecode(key, encoded, candidate.UnmarshalVTUnsafe)
		if !q.Match(&candidate) {
			return
		}
		ev := &storagev1.Event{}
		rows.MustDecode(key, bytes.Clone(encoded), ev.UnmarshalVTUnsafe)
		s.Events = append(s.Events, LoggedEvent{ev, EventPosition{atMS, s.Offset, index}, uint32(schema), history})
	})
	return finished
}

// SeekEvents returns the offset of the first record at or after atMS, or the end of the
// log. Events before knownFromMS may have been trimmed; it is 0 if none has.
func SeekEvents(r rows.Reader, atMS int64) (offset uint64, knownFromMS int64) {
	meta := rows.ReadMeta(r)
	return eventsEnd(r, meta, EventPosition{AtMS: atMS}), eventsKnownFrom(r, meta)
}

// Numbers of the fields that readers of the event log inspect without decoding.
const (
	eventRecordEvents protowire.Number = 4
	eventType         protowire.Number = 1
	eventFencing      protowire.Number = 10
)

// Changes calls fn for each event from fromOffset on that ends an execution, or that
// creates, changes or removes a job. For an event of a job, only the tenant, job id and
// incarnation of id are set, and ended is false.
//
// It returns the offset to continue from. missed means that fn has not seen every such
// event before that offset, because the log was trimmed or had more than maxBytes of
// new records.
func Changes(r rows.Reader, fromOffset uint64, maxBytes int, fn func(id keys.Identity, ended bool)) (next uint64, missed bool) {
	meta := rows.ReadMeta(r)
	switch {
	case fromOffset >= meta.EventOffset: // a lagging replica can be behind the caller
		return fromOffset, false
	case fromOffset < meta.EventTrimmed:
		return meta.EventOffset, true
	}
	r.Scan(keys.Event(fromOffset), keys.Event(meta.EventOffset), func(key, record []byte) bool {
		if maxBytes -= len(record); maxBytes < 0 {
			return false
		}
		eachEvent(key, record, func(_ uint32, t storagev1.EventType, encoded []byte) {
			switch {
			case endsExecution(t):
				fn(eventIdentity(decodeEvent(key, encoded)), true)
			case changesJob(t):
				ev := decodeEvent(key, encoded)
				fn(keys.Identity{Tenant: ev.Tenant, JobID: ev.JobId, Incarnation: ev.Incarnation}, false)
			}
		})
		return true
	})
	return meta.EventOffset, maxBytes < 0
}

func endsExecution(t storagev1.EventType) bool {
	switch t {
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED,
		storagev1.EventType_EVENT_TYPE_CANCELLED, storagev1.EventType_EVENT_TYPE_EXPIRED, storagev1.EventType_EVENT_TYPE_SKIPPED,
		storagev1.EventType_EVENT_TYPE_STEP_FAILED:
		return true
	default:
		return false
	}
}

func changesJob(t storagev1.EventType) bool {
	switch t {
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED, storagev1.EventType_EVENT_TYPE_JOB_UPDATED,
		storagev1.EventType_EVENT_TYPE_JOB_PAUSED, storagev1.EventType_EVENT_TYPE_JOB_RESUMED,
		storagev1.EventType_EVENT_TYPE_JOB_DELETED, storagev1.EventType_EVENT_TYPE_JOB_SWEPT:
		return true
	default:
		return false
	}
}

// eachEvent calls fn with the position, type and encoding of each event in the encoded
// record at key. Readers want few of the events, and decode only those.
func eachEvent(key, record []byte, fn func(position uint32, t storagev1.EventType, encoded []byte)) {
	for position := uint32(0); len(record) > 0; {
		number, wireType, n := protowire.ConsumeField(record)
		if n < 0 {
			panic(keys.Corrupt(key))
		}
		field := record[:n]
		if record = record[n:]; number != eventRecordEvents || wireType != protowire.BytesType {
			continue
		}
		encoded, _ := protowire.ConsumeBytes(field[protowire.SizeTag(number):])
		t, ok := rows.FieldVarint(encoded, eventType)
		if !ok {
			panic(keys.Corrupt(key))
		}
		fn(position, storagev1.EventType(t), encoded)
		position++
	}
}

func decodeEvent(key, encoded []byte) *storagev1.Event {
	ev := &storagev1.Event{}
	rows.MustDecode(key, encoded, ev.UnmarshalVT)
	return ev
}

func eventIdentity(ev *storagev1.Event) keys.Identity {
	return keys.Identity{Tenant: ev.Tenant, JobID: ev.JobId, Incarnation: ev.Incarnation, Kind: ev.Kind, NominalMS: ev.NominalMs,
		Discriminator: ev.Discriminator}
}

// Events calls fn for the event records from offset on, until it returns false. Records below meta.event_trimmed are
// gone.
func Events(r rows.Reader, fromOffset uint64, fn func(offset uint64, record *storagev1.EventRecord) bool) {
	r.Scan(keys.Event(fromOffset), []byte{keys.KindEvent + 1}, func(key, value []byte) bool {
		k := keys.Read(key, keys.KindEvent)
		offset := k.U64()
		record := &storagev1.EventRecord{}
		if !k.End() || record.UnmarshalVT(value) != nil {
			panic(keys.Corrupt(key))
		}
		return fn(offset, record)
	})
}

// ScanAudit calls fn for the audit records with keys in [start, end), newest first, until
// it returns false. fn may keep the record, but not the key.
func ScanAudit(r rows.Reader, start, end []byte, fn func(key []byte, rec *storagev1.AuditRecord) bool) (err error) {
	r.Scan(start, end, func(key, value []byte) bool {
		rec := &storagev1.AuditRecord{}
		if rec.UnmarshalVT(value) != nil {
			err = keys.Corrupt(key)
			return false
		}
		return fn(key, rec)
	})
	return err
}
