package fsm

import (
	"cmp"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	eventSchema    = 1
	eventBlockSize = 256
)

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
	if meta.Level >= JobFeaturesLevel {
		b.rec.History = meta.History
		return &b.rec
	}
	for _, ev := range b.list {
		ev.Queue, ev.Worker, ev.Actor, ev.Reason = "", "", "", ""
		ev.JobState = storagev1.JobState_JOB_STATE_UNSPECIFIED
	}
	return &b.rec
}

// emit records a transition of e.
func (a *apply) emit(t storagev1.EventType, e *storagev1.Execution) *storagev1.Event {
	ev := a.newEvent(t, e.Tenant, e.JobId, e.Incarnation, e.JobVersion)
	ev.Kind, ev.NominalMs, ev.Discriminator = e.Kind, e.NominalMs, e.Discriminator
	ev.Attempt, ev.Fencing, ev.Worker = e.Attempt, e.Fencing, e.Worker
	ev.Queue, ev.Reason = e.Template.GetQueue(), eventReason(t, e)
	if a.leftWaiting && e.OneShot {
		// This saves every one-shot job an event of type JOB_EXHAUSTED.
		ev.JobState, a.leftWaiting = storagev1.JobState_JOB_STATE_EXHAUSTED, false
	}
	if n := len(e.Attempts); ev.Fencing == 0 && n > 0 {
		// The lease that has just ended.
		ev.Fencing, ev.Worker = e.Attempts[n-1].Fencing, e.Attempts[n-1].Worker
	}
	return ev
}

// eventReason returns why e became a dead letter or was skipped, or "" for other events.
// The texts are stored, so changing one needs a new level.
func eventReason(t storagev1.EventType, e *storagev1.Execution) string {
	switch {
	case t == storagev1.EventType_EVENT_TYPE_POISONED:
		return "poisoned"
	case t == storagev1.EventType_EVENT_TYPE_DEAD && e.Restored:
		return "restored"
	case t == storagev1.EventType_EVENT_TYPE_DEAD:
		return "failed"
	case t == storagev1.EventType_EVENT_TYPE_SKIPPED && e.Restored:
		return whySkippedRestored
	case t == storagev1.EventType_EVENT_TYPE_SKIPPED:
		return whySkippedMissed
	}
	return ""
}

// emitJob records a transition of a job. Every change of a job's labels or state passes
// through here, so it also keeps the job's monitor row up to date.
func (a *apply) emitJob(t storagev1.EventType, tenant, jobID string, j *storagev1.Job) *storagev1.Event {
	a.updateMonitor(tenant, jobID, j, t == storagev1.EventType_EVENT_TYPE_JOB_SWEPT)
	ev := a.newEvent(t, tenant, jobID, j.Incarnation, j.Version)
	ev.Queue = eventQueue(j)
	switch t {
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED, storagev1.EventType_EVENT_TYPE_JOB_PAUSED,
		storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED, storagev1.EventType_EVENT_TYPE_JOB_DELETED:
		ev.JobState, a.leftWaiting = j.State, false
	}
	return ev
}

// noteJobState completes an event of type JOB_UPDATED or JOB_RESUMED, once the update has
// had all its effects. As in a JobView, a one-shot job that has fired is exhausted.
func (u *update) noteJobState(ev *storagev1.Event) {
	ev.JobState = u.j.State
	if isOneShot(u.j) && u.j.State == storagev1.JobState_JOB_STATE_ACTIVE && u.waiting == nil {
		ev.JobState = storagev1.JobState_JOB_STATE_EXHAUSTED
	}
}

// eventQueue returns a job's queue. It is empty for a recurring job's tombstone.
func eventQueue(j *storagev1.Job) string { return cmp.Or(j.Template.GetQueue(), j.Queue) }

// newEvent appends an event with the fields that all events have.
func (a *apply) newEvent(t storagev1.EventType, tenant, jobID string, incarnation, version uint64) *storagev1.Event {
	ev := a.m.events.next()
	ev.Type, ev.Tenant, ev.JobId, ev.Incarnation, ev.JobVersion = t, tenant, jobID, incarnation, version
	ev.RequestId, ev.TraceId, ev.Actor = a.command.RequestId, a.command.TraceId, a.command.Actor
	if o := a.taskOrigin; o != nil {
		ev.RequestId, ev.TraceId, ev.Actor = o.RequestId, o.TraceId, o.Actor
	}
	return ev
}

// storedOrigin returns o for a new task's row, or nil if the shard's level has no such field.
func (a *apply) storedOrigin(o *storagev1.Origin) *storagev1.Origin {
	if !a.hasJobFeatures() {
		return nil
	}
	return o
}
