package fsm

import (
	"maps"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// replay is a reader of the event log: from transitions alone it keeps the states of jobs and executions. That they are
// those of the rows is what makes the log an outbox.
type replay struct {
	jobs       map[keys.JobIncarnation]string
	executions map[keys.Identity]string
	// views are the states and queues that events of level 2 have reported for jobs.
	views map[keys.JobIncarnation]reportedJob
	// last is the last offset's clock.
	lastMS int64
	// next is the offset of the next record. A restore starts a new history, whose offsets begin at 0.
	next, history uint64
}

type reportedJob struct {
	state storagev1.JobState
	queue string
}

func newReplay() *replay {
	return &replay{jobs: map[keys.JobIncarnation]string{}, executions: map[keys.Identity]string{}, views: map[keys.JobIncarnation]reportedJob{}}
}

// follow applies the records that were added since the last call.
func (r *replay) follow(t failer, s *memState) {
	t.Helper()
	if history := rows.ReadMeta(uncounted{s}).GetHistory(); history != r.history {
		r.next, r.history = 0, history
	}
	query.Events(s, r.next, func(offset uint64, rec *storagev1.EventRecord) bool {
		r.apply(t, s, rec)
		r.next = offset + 1
		return true
	})
}

func (r *replay) apply(t failer, s *memState, rec *storagev1.EventRecord) {
	t.Helper()
	if rec.AtMs < r.lastMS {
		t.Fatalf("event record of %d behind one of %d", rec.AtMs, r.lastMS)
	}
	r.lastMS = rec.AtMs
	for _, e := range rec.Events {
		r.event(t, s, e)
	}
}

func (r *replay) event(t failer, s *memState, e *storagev1.Event) {
	t.Helper()
	job := keys.JobIncarnation{Tenant: e.Tenant, JobID: e.JobId, Incarnation: e.Incarnation}
	id := keys.Identity{Tenant: e.Tenant, JobID: e.JobId, Incarnation: e.Incarnation, Kind: e.Kind, NominalMS: e.NominalMs, Discriminator: e.Discriminator}
	if e.JobState != storagev1.JobState_JOB_STATE_UNSPECIFIED {
		r.views[job] = reportedJob{e.JobState, e.Queue}
	}
	switch e.Type {
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED, storagev1.EventType_EVENT_TYPE_JOB_RESUMED:
		r.jobs[job] = "active"
	case storagev1.EventType_EVENT_TYPE_JOB_PAUSED:
		r.jobs[job] = "paused"
	case storagev1.EventType_EVENT_TYPE_JOB_UPDATED:
		// An exhausted job goes on, unless it is said to be exhausted once more.
		if r.jobs[job] == "exhausted" {
			r.jobs[job] = "active"
		}
	case storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED:
		r.jobs[job] = "exhausted"
	case storagev1.EventType_EVENT_TYPE_JOB_DELETED:
		r.jobs[job] = "deleted"
	case storagev1.EventType_EVENT_TYPE_JOB_SWEPT:
		delete(r.jobs, job)
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD:
		r.executions[id] = "ready"
	case storagev1.EventType_EVENT_TYPE_BLOCKED:
		r.executions[id] = "blocked"
	case storagev1.EventType_EVENT_TYPE_RUNNING:
		r.executions[id] = "running"
	case storagev1.EventType_EVENT_TYPE_LEASED:
		r.executions[id] = "leased"
	case storagev1.EventType_EVENT_TYPE_RETRYING, storagev1.EventType_EVENT_TYPE_SNOOZED:
		r.executions[id] = "retrying"
	case storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED:
		r.executions[id] = "dead"
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_CANCELLED,
		storagev1.EventType_EVENT_TYPE_EXPIRED, storagev1.EventType_EVENT_TYPE_PURGED, storagev1.EventType_EVENT_TYPE_STEP_FAILED:
		delete(r.executions, id)
	case storagev1.EventType_EVENT_TYPE_SKIPPED:
		if e.ToMs != 0 {
			break // a range of occurrences, which have no executions
		}
		delete(r.executions, id)
		// An event does not say whether its job is a one-shot job.
		j := rows.JobAt(uncounted{s}, keys.Job(e.Tenant, e.JobId))
		if r.jobs[job] == "active" && e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE && j != nil && series.IsOneShot(j) {
			r.jobs[job] = "exhausted"
		}
	case storagev1.EventType_EVENT_TYPE_JOB_PARKED, storagev1.EventType_EVENT_TYPE_JOB_RELEASED,
		storagev1.EventType_EVENT_TYPE_PAUSE_BEGAN, storagev1.EventType_EVENT_TYPE_PAUSE_ENDED:
		// The job's state is the same.
	case storagev1.EventType_EVENT_TYPE_LOST, storagev1.EventType_EVENT_TYPE_RELEASED, storagev1.EventType_EVENT_TYPE_REQUEUED,
		storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED, storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT, storagev1.EventType_EVENT_TYPE_TIMED_OUT:
		// What they lead to has an event of its own.
	default:
		t.Fatalf("unknown event %v", e)
	}
}

// compare holds the replayed states against the rows. Executions that have ended are left out: they go with retention.
func (r *replay) compare(t failer, s *memState) {
	t.Helper()
	jobs, executions := map[keys.JobIncarnation]string{}, map[keys.Identity]string{}
	for _, k := range s.keys {
		switch k[0] {
		case keys.KindJob:
			key := []byte(k)
			tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
			j := rows.JobAt(s, key)
			job := keys.JobIncarnation{Tenant: tenant, JobID: jobID, Incarnation: j.Incarnation}
			jobs[job] = jobState(j.State)
			reported, ok := r.views[job]
			if want := query.ViewOf(search.NewFinder(s, 0), tenant, jobID, j, false).State; ok && (reported.state != want || reported.queue == "") {
				t.Fatalf("job %s is %v, but its events say %+v", jobID, want, reported)
			}
		case keys.KindReady, keys.KindLeased, keys.KindHeld, keys.KindDead, keys.KindTimer:
			if e := rows.ExecutionAt(s, []byte(k)); e != nil && e.State != storagev1.ExecutionState_EXECUTION_STATE_WAITING {
				executions[keys.IdentityOf(e)] = state(e.State)
			}
		}
	}
	// A job created over a tombstone replaces it; the events tell of both.
	for job := range r.jobs {
		if _, ok := jobs[job]; !ok && r.jobs[job] == "deleted" {
			delete(r.jobs, job)
		}
	}
	if !maps.Equal(jobs, r.jobs) {
		t.Fatalf("jobs by events %v\nby rows %v", r.jobs, jobs)
	}
	if !maps.Equal(executions, r.executions) {
		t.Fatalf("executions by events %v\nby rows %v", r.executions, executions)
	}
}
