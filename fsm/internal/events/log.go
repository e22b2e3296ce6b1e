// Package events appends to and trims a shard's event log, which package query reads. Its parts
// belong to one fsm.Machine and are not safe for concurrent use.
package events

import (
	"sort"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	eventSchema    = 1
	eventBlockSize = 256
)

// Log collects the events of an entry and writes them as one record.
type Log struct {
	Tx       *txn.Tx
	Monitors *jobstore.Monitors

	buffer eventBuffer
	// origin is the request that events are attributed to.
	origin storagev1.Origin
	// leftWaiting is set from the removal of a one-shot job's waiting execution until it is
	// written again or an event has reported the job's new state.
	leftWaiting bool
	// ended is the attempt that the next event of its execution reports.
	ended endedAttempt
}

// BeginEntry forgets the previous entry.
func (l *Log) BeginEntry() {
	l.buffer.reset()
	l.leftWaiting, l.ended = false, endedAttempt{}
}

// Attribute names the request that causes the following events.
func (l *Log) Attribute(requestID, traceID, actor string) {
	l.origin.RequestId, l.origin.TraceId, l.origin.Actor = requestID, traceID, actor
}

// CurrentOrigin returns the request that events are attributed to.
func (l *Log) CurrentOrigin() *storagev1.Origin { return l.origin.CloneVT() }

// NoteLeftWaiting records that a one-shot job's waiting execution was removed, or written again.
func (l *Log) NoteLeftWaiting(left bool) { l.leftWaiting = left }

// Len returns the number of events that the entry has so far.
func (l *Log) Len() int { return len(l.buffer.list) }

// Save writes the record of the entry with this log index, if it has events.
func (l *Log) Save(index uint64) {
	if record := l.buffer.record(index, l.Tx.Meta); record != nil {
		l.Tx.Put(keys.Event(l.Tx.Meta.EventOffset), record)
		l.Tx.Meta.EventOffset++
	}
}

// Emit records a transition of e.
func (l *Log) Emit(t storagev1.EventType, e *storagev1.Execution) *storagev1.Event {
	ev := l.Add(t, e.Tenant, e.JobId, e.Incarnation, e.JobVersion)
	ev.Kind, ev.NominalMs, ev.Discriminator = e.Kind, e.NominalMs, e.Discriminator
	ev.Attempt, ev.Fencing, ev.Worker = e.Attempt, e.Fencing, e.Worker
	ev.Queue, ev.Reason = e.Template.GetQueue(), eventReason(t, e)
	if l.leftWaiting && e.OneShot {
		// This saves every one-shot job an event of type JOB_EXHAUSTED.
		ev.JobState, l.leftWaiting = storagev1.JobState_JOB_STATE_EXHAUSTED, false
	}
	if n := len(e.Attempts); ev.Fencing == 0 && n > 0 {
		// The lease that has just ended.
		ev.Fencing, ev.Worker = e.Attempts[n-1].Fencing, e.Attempts[n-1].Worker
	}
	if l.ended.execution == e {
		l.reportEnded(ev)
	}
	return ev
}

// EmitJob records a transition of a job. Every change of a job's labels or state passes
// through here, so it also keeps the job's monitor row up to date.
func (l *Log) EmitJob(t storagev1.EventType, tenant, jobID string, j *storagev1.Job) *storagev1.Event {
	l.Monitors.JobChanged(tenant, jobID, j, t == storagev1.EventType_EVENT_TYPE_JOB_SWEPT)
	ev := l.Add(t, tenant, jobID, j.Incarnation, j.Version)
	ev.Queue = rows.JobQueue(j)
	switch t {
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED, storagev1.EventType_EVENT_TYPE_JOB_PAUSED,
		storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED, storagev1.EventType_EVENT_TYPE_JOB_DELETED:
		ev.JobState, l.leftWaiting = j.State, false
	}
	return ev
}

// Add appends an event with the fields that all events have.
func (l *Log) Add(t storagev1.EventType, tenant, jobID string, incarnation, version uint64) *storagev1.Event {
	ev := l.buffer.next()
	ev.Type, ev.Tenant, ev.JobId, ev.Incarnation, ev.JobVersion = t, tenant, jobID, incarnation, version
	ev.RequestId, ev.TraceId, ev.Actor = l.origin.RequestId, l.origin.TraceId, l.origin.Actor
	return ev
}

// StoredOrigin returns o for a new task's row, or nil if the shard's level has no such field.
func (l *Log) StoredOrigin(o *storagev1.Origin) *storagev1.Origin {
	if !l.Tx.HasJobFeatures() {
		return nil
	}
	return o
}

// Trim forgets the event records below an offset and those that are older than an age.
func (l *Log) Trim(c *storagev1.Housekeep) int {
	from, to := l.Tx.Meta.EventTrimmed, l.Tx.Meta.EventOffset
	trim := max(from, min(c.TrimEventsBelow, to))
	if c.EventsMaxAgeMs > 0 {
		oldest := l.Tx.Stamp - c.EventsMaxAgeMs
		// Records are ordered by the shard's clock.
		young := sort.Search(int(to-trim), func(i int) bool { return l.eventTime(trim+uint64(i)) >= oldest })
		trim += uint64(young)
	}
	if trim == from {
		return 0
	}
	if l.Tx.HasJobFeatures() {
		l.Tx.Meta.EventTrimmedMs = l.eventTime(trim - 1)
	}
	l.skipUncounted(trim)
	l.Tx.DeleteRange(keys.Event(from), keys.Event(trim))
	l.Tx.Meta.EventTrimmed = trim
	return int(trim - from)
}

func (l *Log) eventTime(offset uint64) int64 {
	key := keys.Event(offset)
	value, ok := l.Tx.Get(key)
	at, okValue := rows.FieldVarint(value, rows.EventRecordAtMS)
	if !ok || !okValue {
		panic(keys.Corrupt(key))
	}
	return int64(at)
}

// eventBuffer collects the events of one entry. Its memory is used again for the next.
type eventBuffer struct {
	blocks [][]storagev1.Event
	list   []*storagev1.Event
	rec    storagev1.EventRecord
}

func (b *eventBuffer) reset() { b.list = b.list[:0] }

// next appends an empty event and returns it. The buffer grows in blocks, so that
// earlier pointers stay valid.
func (b *eventBuffer) next() *storagev1.Event {
	i := len(b.list)
	if i/eventBlockSize == len(b.blocks) {
		b.blocks = append(b.blocks, make([]storagev1.Event, eventBlockSize))
	}
	e := &b.blocks[i/eventBlockSize][i%eventBlockSize]
	e.Reset()
	b.list = append(b.list, e)
	return e
}

// record returns the record of the list, valid until the next reset; nil when nothing happened.
// It leaves out the fields that the shard's level does not have.
func (b *eventBuffer) record(index uint64, meta *storagev1.Meta) *storagev1.EventRecord {
	if len(b.list) == 0 {
		return nil
	}
	b.rec.Schema, b.rec.Index, b.rec.AtMs, b.rec.Events = eventSchema, index, meta.ClockMs, b.list
	if meta.Level >= bound.JobFeaturesLevel {
		b.rec.History = meta.History
		return &b.rec
	}
	for _, ev := range b.list {
		ev.Queue, ev.Worker, ev.Actor, ev.Reason = "", "", "", ""
		ev.JobState = storagev1.JobState_JOB_STATE_UNSPECIFIED
	}
	return &b.rec
}

// eventReason returns why e became a dead letter, was skipped or was snoozed, or "" for other events.
// The texts are stored, so changing one needs a new level.
func eventReason(t storagev1.EventType, e *storagev1.Execution) string {
	switch {
	case t == storagev1.EventType_EVENT_TYPE_POISONED:
		return "poisoned"
	case t == storagev1.EventType_EVENT_TYPE_SNOOZED && e.Suspension != nil:
		return "suspended"
	case t == storagev1.EventType_EVENT_TYPE_DEAD && e.Restored:
		return "restored"
	case t == storagev1.EventType_EVENT_TYPE_DEAD:
		return "failed"
	case t == storagev1.EventType_EVENT_TYPE_SKIPPED && e.Restored:
		return series.WhySkippedRestored
	case t == storagev1.EventType_EVENT_TYPE_SKIPPED:
		return series.WhySkippedMissed
	}
	return ""
}
