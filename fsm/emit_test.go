package fsm

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// applyRandomLog applies a random log at a level, with an actor in every command, and calls check after each entry with the
// entry's record, which may be nil.
func applyRandomLog(seed uint64, level uint32, check func(*memState, *storagev1.EventRecord)) {
	r := newRecorder(seed, level)
	r.play(400)
	s := newMemState()
	meta := &storagev1.Meta{Level: 1, History: 7}
	s.Set(keys.Meta(), rows.MustEncode(meta.MarshalVT()))
	m := Open(1, s)
	for i, e := range r.log {
		for _, c := range e.Commands {
			c.Actor = "ann"
		}
		var record *storagev1.EventRecord
		offset := m.Meta().EventOffset
		m.Apply(s, uint64(i+1), e)
		query.Events(s, offset, func(_ uint64, r *storagev1.EventRecord) bool { record = r; return true })
		check(s, record)
	}
}

func TestEventsDescribeTheirJobAndCallerAtLevel2(t *testing.T) {
	testtier.Slow(t)
	for seed := range uint64(8) {
		events := newReplay()
		applyRandomLog(seed, bound.MaxLevel, func(s *memState, record *storagev1.EventRecord) {
			if record == nil {
				return
			}
			if record.History != 7 {
				t.Fatalf("seed %d: the record has history %d", seed, record.History)
			}
			for _, e := range record.Events {
				if missing := missingEventField(e); missing != "" {
					t.Fatalf("seed %d: no %s in %v", seed, missing, e)
				}
			}
			events.apply(t, s, record)
			events.compare(t, s)
		})
		if len(events.views) == 0 {
			t.Fatalf("seed %d: no event reported the state of a job", seed)
		}
	}
}

// isSuccessOfRun recognizes a workflow run by its lack of attempts.
func isSuccessOfRun(e *storagev1.Event) bool {
	return e.Type == storagev1.EventType_EVENT_TYPE_SUCCEEDED && e.Attempt == 0
}

// missingEventField returns the name of a field of level 2 that e should have and does not.
func missingEventField(e *storagev1.Event) string {
	is := func(types ...storagev1.EventType) bool { return slices.Contains(types, e.Type) }
	switch {
	case e.Actor == "" && e.RequestId != "":
		return "actor"
	case e.Queue == "" && e.JobId != "" && !is(storagev1.EventType_EVENT_TYPE_JOB_SWEPT, storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT):
		return "queue"
	case isSuccessOfRun(e):
	case e.Worker == "" && is(storagev1.EventType_EVENT_TYPE_LEASED, storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_LOST):
		return "worker"
	case e.Reason == "" && is(storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED, storagev1.EventType_EVENT_TYPE_SKIPPED):
		return "reason"
	}
	return ""
}

// A released replica does not know the newer fields, and must end with the same rows.
func TestEventsHaveNoNewFieldsAtLevel1(t *testing.T) {
	applyRandomLog(1, 1, func(s *memState, record *storagev1.EventRecord) {
		for _, e := range record.GetEvents() {
			if record.History != 0 || e.Queue+e.Worker+e.Actor+e.Reason != "" || e.JobState != storagev1.JobState_JOB_STATE_UNSPECIFIED {
				t.Fatalf("the record is %v", record)
			}
		}
		for _, task := range rows.Tasks(s) {
			if task.Origin != nil {
				t.Fatalf("the task is %v", task)
			}
		}
	})
}
