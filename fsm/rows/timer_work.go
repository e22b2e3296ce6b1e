package rows

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TimerWork predicts the execution that a timer starts. It only guides the dispatcher's picks, and may turn out to be wrong.
type TimerWork struct {
	// ReadyKey is the key that the execution gets if it becomes ready. It is nil if the timer starts nothing that a worker can take.
	// It includes the jitter at every level, although stored keys do so only from level 5.
	ReadyKey []byte
	// LeaseBytes is an upper bound on the size of its lease.
	LeaseBytes int
	// UnblockedMS is the ReadyRef.UnblockedMS that it would have.
	UnblockedMS int64
	// CanWait means that the timer has no other effect, so it need not fire until a worker takes the execution. That is not so in a
	// sequence or with a start deadline.
	CanWait bool
}

// TimerChange is a timer row that an entry has written or removed. Every replica records these, so they are decoded only on demand.
type TimerChange struct {
	Key       []byte
	IsRemoved bool

	value []byte
	// The timer of a recurring job does not hold its execution.
	template    *storagev1.Template
	incarnation uint64
	nextMS      int64
	offsetMS    int64
}

// TimerWritten returns the change for a new row.
func TimerWritten(key, value []byte) TimerChange { return TimerChange{Key: key, value: value} }

// RecurringTimerWritten returns the change for the timer of j's next occurrence.
func RecurringTimerWritten(key []byte, j *storagev1.Job) TimerChange {
	return TimerChange{Key: key, template: j.Template, incarnation: j.Incarnation, nextMS: j.NextMs, offsetMS: j.Schedule.GetOffsetMs()}
}

// Work returns the work of a timer that was written.
func (c *TimerChange) Work() TimerWork {
	t, _ := keys.ParseTimer(c.Key)
	if c.template == nil {
		return workInRow(&t, c.Key, c.value)
	}
	t.ID.Incarnation, t.ID.NominalMS = c.incarnation, c.nextMS
	return ScheduledWork(t.ID, c.offsetMS, c.template)
}

// ScheduledWork returns the work of a job's occurrence.
func ScheduledWork(id keys.Identity, offsetMS int64, t *storagev1.Template) TimerWork {
	if len(t.GetSteps()) > 0 {
		return TimerWork{}
	}
	id.Kind = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
	key := keys.ReadyIn(keys.StreamOf(t), &id, offsetMS)
	return TimerWork{ReadyKey: key, LeaseBytes: scheduledLeaseBytes(key, t.SizeVT()+int(t.GetBlobSize())), CanWait: canWait(t)}
}

// NewJobWork returns the work of a one-shot job that is about to be created for atMS. Its ready key lacks the incarnation.
func NewJobWork(c *storagev1.CreateJob, atMS int64) TimerWork {
	return ScheduledWork(keys.Identity{Tenant: c.Tenant, JobID: c.JobId, NominalMS: atMS}, 0, c.Template)
}

func scheduledLeaseBytes(readyKey []byte, templateBytes int) int {
	return LeaseOverheadBytes + 3*len(readyKey) + templateBytes
}

func canWait(t *storagev1.Template) bool {
	return t.GetSequence() == nil && t.GetStartDeadlineMs() == 0
}

// ReadTimerWork returns the work of a timer row. For a recurring job whose timer was written below level 5, it reads one more row.
func ReadTimerWork(r Reader, key, value []byte) (TimerWork, error) {
	t, ok := keys.ParseTimer(key)
	if !ok {
		return TimerWork{}, fmt.Errorf("decode timer %q: %w", key, keys.ErrKey)
	}
	if t.Kind != keys.TimerRecurring {
		return workInRow(&t, key, value), nil
	}
	if work, ok := workInRecurringTimer(&t, value); ok {
		return work, nil
	}
	job := jobRowOfTimer(r, &t, value)
	nextMS, _ := FieldVarint(job, jobNextMS)
	t.ID.Kind, t.ID.NominalMS = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, int64(nextMS)
	t.ID.Incarnation, _ = FieldVarint(job, jobIncarnation)
	template, _ := FieldBytes(job, jobTemplate)
	schedule, _ := FieldBytes(job, JobSchedule)
	offsetMS, _ := FieldVarint(schedule, scheduleOffset)
	return encodedWork(&t.ID, int64(offsetMS), template, len(key)+len(template)), nil
}

// workInRow returns the work of a timer whose row holds its execution. A malformed value has none, and is reported when it fires.
func workInRow(t *keys.Timer, key, value []byte) TimerWork {
	var unblockedMS int64
	var offsetMS uint64
	switch t.Kind {
	case keys.TimerOneShot:
		t.ID.Kind = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
		t.ID.Incarnation, _ = FieldVarint(value, executionIncarnation)
	case keys.TimerRetry:
		unblockedMS = UnblockedIn(value)
		offsetMS, _ = FieldVarint(value, executionOffset)
	default:
		return TimerWork{}
	}
	template, _ := FieldBytes(value, executionTemplate)
	w := encodedWork(&t.ID, int64(offsetMS), template, len(key)+len(value))
	w.UnblockedMS = unblockedMS
	return w
}

// encodedWork is ScheduledWork for an encoded template, and for any kind of execution. rowBytes is about the size of its ready row.
func encodedWork(id *keys.Identity, offsetMS int64, template []byte, rowBytes int) TimerWork {
	var t keys.Stream
	canWait, isWorkflow := true, false
	ok := eachField(template, func(f field) {
		switch f.number {
		case templateQueue:
			t.Queue = string(f.bytes)
		case templatePriority:
			t.Priority = uint32(f.varint)
		case templateFairness:
			t.FairnessKey = string(f.bytes)
		case templateBlobSize:
			rowBytes += int(f.varint)
		case templateStartDeadline, templateSequence:
			canWait = false
		case templateSteps:
			isWorkflow = true
		}
	})
	if !ok || isWorkflow || t.Queue == "" {
		return TimerWork{}
	}
	key := keys.ReadyIn(t, id, offsetMS)
	return TimerWork{ReadyKey: key, LeaseBytes: LeaseOverheadBytes + 2*len(key) + rowBytes, CanWait: canWait}
}
