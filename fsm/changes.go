package fsm

import (
	"google.golang.org/protobuf/encoding/protowire"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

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
func Changes(r Reader, fromOffset uint64, maxBytes int, fn func(id Identity, ended bool)) (next uint64, missed bool) {
	meta := ReadMeta(r)
	switch {
	case fromOffset >= meta.EventOffset: // a lagging replica can be behind the caller
		return fromOffset, false
	case fromOffset < meta.EventTrimmed:
		return meta.EventOffset, true
	}
	r.Scan(EventKey(fromOffset), EventKey(meta.EventOffset), func(key, record []byte) bool {
		if maxBytes -= len(record); maxBytes < 0 {
			return false
		}
		eachEvent(key, record, func(_ uint32, t storagev1.EventType, encoded []byte) {
			switch {
			case endsExecution(t):
				fn(eventIdentity(decodeEvent(key, encoded)), true)
			case changesJob(t):
				ev := decodeEvent(key, encoded)
				fn(Identity{Tenant: ev.Tenant, JobID: ev.JobId, Incarnation: ev.Incarnation}, false)
			}
		})
		return true
	})
	return meta.EventOffset, maxBytes < 0
}

func endsExecution(t storagev1.EventType) bool {
	switch t {
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED,
		storagev1.EventType_EVENT_TYPE_CANCELLED, storagev1.EventType_EVENT_TYPE_EXPIRED, storagev1.EventType_EVENT_TYPE_SKIPPED:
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
			panic(corrupt(key))
		}
		field := record[:n]
		if record = record[n:]; number != eventRecordEvents || wireType != protowire.BytesType {
			continue
		}
		encoded, _ := protowire.ConsumeBytes(field[protowire.SizeTag(number):])
		t, ok := fieldVarint(encoded, eventType)
		if !ok {
			panic(corrupt(key))
		}
		fn(position, storagev1.EventType(t), encoded)
		position++
	}
}

func decodeEvent(key, encoded []byte) *storagev1.Event {
	ev := &storagev1.Event{}
	mustDecode(key, encoded, ev.UnmarshalVT)
	return ev
}

func eventIdentity(ev *storagev1.Event) Identity {
	return Identity{ev.Tenant, ev.JobId, ev.Incarnation, ev.Kind, ev.NominalMs, ev.Discriminator}
}
