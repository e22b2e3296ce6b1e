package sim

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// jobModel is the model's record of the latest incarnation of a job.
type jobModel struct {
	slot        uint16
	incarnation uint64
	deleted     bool
	// queue is the queue of a one-shot job. It is known only from level 2 on.
	queue string
	// uniqueKey is the id prefix of its unique key, if it has one.
	uniqueKey string
	// keyQueue is the queue in which it last took that key. An update that changes the job's queue does not take the key there.
	keyQueue string
	// predecessor is the last job of its debounce key that had started when it was created.
	predecessor *jobModel
	wasRequeued bool
	// isDebounced means that it has a debounce key and safe defaults, and hasNewerJob that such a job of its key was created after it.
	isDebounced, hasNewerJob bool
	// created and changed are the numbers of the entries that created the job and that last updated or deleted it.
	created, changed int
	// run is the latest scheduled execution, which for a one-shot job is the only one. It is nil until the job has fired.
	run *execution
}

// trackJob updates a job's record with an event.
func (in *entry) trackJob(ev *storagev1.Event) {
	switch j := in.s.jobs[ev.JobId]; ev.Type {
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED:
		if ev.Reason == "restored" {
			in.undeleted(j, ev)
			return
		}
		j = &jobModel{slot: keys.Slot(ev.Tenant, ev.JobId), incarnation: ev.Incarnation, queue: ev.Queue, created: in.number, changed: in.number}
		in.s.jobs[ev.JobId] = j
		in.takeKey(j)
	case storagev1.EventType_EVENT_TYPE_JOB_UPDATED:
		j.queue, j.changed = ev.Queue, in.number
	case storagev1.EventType_EVENT_TYPE_JOB_DELETED:
		j.deleted, j.changed = true, in.number
	case storagev1.EventType_EVENT_TYPE_REQUEUED:
		if j.changed = in.number; ev.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
			j.queue = ev.Queue
			in.retakeKey(j)
		}
	default:
	}
}

// undeleted checks S1 for a one-shot job: only a deleted job comes back, and only an execution that its deletion cancelled before
// it had started may continue.
func (in *entry) undeleted(j *jobModel, ev *storagev1.Event) {
	if j == nil || !j.deleted || j.incarnation != ev.Incarnation {
		in.c.fail("S1: shard %d: %s was undeleted, but the job is %+v", in.shard, ev.JobId, j)
		return
	}
	if x := j.run; x != nil && x.ended == storagev1.EventType_EVENT_TYPE_CANCELLED && x.endedIn >= j.changed && x.startedIn == 0 {
		x.ended = 0
	}
	j.deleted, j.changed = false, in.number
}

// created checks S6: the result of a create matches its event, and every retry gets the same result. After its deadline, a
// create gets only the result of an earlier try.
func (in *entry) created(item *storagev1.CreateJob, r result.Item) {
	request := string(item.Hash)
	first, isRetry := in.s.receipts[request]
	if r.Refusal != nil {
		if r.Refusal.Field == "create_before" && (isRetry || item.CreateBeforeMs == 0) {
			in.c.fail("S6: shard %d: create of %s was refused for its deadline, although it has a receipt or no deadline", in.shard, item.JobId)
		}
		return
	}
	r.Duplicate = false // it only causes a warning
	switch j := in.s.jobs[item.JobId]; {
	case !isRetry && item.CreateBeforeMs != 0 && in.stampMS >= item.CreateBeforeMs:
		in.c.fail("S6: shard %d: %s was created at %d, but its deadline was %d", in.shard, item.JobId, in.stampMS, item.CreateBeforeMs)
	case isRetry:
		if first != r {
			in.c.fail("S6: shard %d: create of %s returned %+v, and its retry %+v", in.shard, item.JobId, first, r)
		}
		return
	case spec.IsKeyed(item):
		in.createdWithKey(item, r)
	case j == nil || j.incarnation != r.Incarnation:
		in.c.fail("S6: shard %d: create of %s returned incarnation %d, but the job is %+v", in.shard, item.JobId, r.Incarnation, j)
	default:
		in.c.count(Created)
	}
	in.s.receipts[request] = r
}
