package sim

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// createKeyed creates a one-shot job with one of a few unique or debounce keys.
func (w *crew) createKeyed() {
	c := w.c
	tenant, key := oneOf(c, tenants[0], limitedTenant), oneOf(c, "unique", "debounce")
	item := &storagev1.CreateJob{
		Tenant: tenant, JobId: fmt.Sprintf("{%s-%s}", tenant, key), Labels: w.labels(), Template: w.template(),
		Schedule: &storagev1.Schedule{DelayMs: c.between(1, 1500)}, CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
	}
	item.IdempotencyKey, item.Hash = w.key()
	if item.Template.Queue = "q1"; key == "unique" {
		item.UniqueKey = key
	} else {
		item.DebounceKey, item.Template.Debounced = key, item.Template.SafeDefaults
		item.SupersedeRetries, item.DebounceMaxWaitMs = oneOf(c, false, true), oneOf[int64](c, 0, 1000)
	}
	item.JobId = idhash.KeyPrefix(item.JobId, item.Template.Queue, item.UniqueKey, item.DebounceKey)
	shard := c.shardOf(tenant, item.JobId)
	w.send(shard, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{item}}}, func(r result.Result) {
		if got := r.Items[0]; got.Refusal != nil {
			c.fail("create of %s refused: %+v", item.JobId, got.Refusal)
		} else if got.Create == storagev1.CreateOutcome_CREATE_OUTCOME_CREATED {
			w.acknowledge(acceptedJob{job{shard, tenant, got.JobID}, got.Incarnation})
		}
	})
}

// keyedCreate is a create with a unique or debounce key, and its outcome.
type keyedCreate struct {
	*storagev1.CreateJob
	outcome storagev1.CreateOutcome
}

// noteKeyed records the entry's first create that names each incarnation, for takeKey.
func (in *entry) noteKeyed(cmd *storagev1.CreateJobs, r result.Result) {
	for i, item := range cmd.GetItems() {
		if _, seen := in.keyed[r.Items[i].Incarnation]; spec.IsKeyed(item) && !seen {
			in.keyed[r.Items[i].Incarnation] = keyedCreate{item, r.Items[i].Create}
		}
	}
}

// takeKey checks K1 for a new job. A unique key gets one only if its previous job has finished. A debounce key gets one only if
// its previous job has started or finished, or is replaced by it.
func (in *entry) takeKey(j *jobModel) {
	create, ok := in.keyed[j.incarnation]
	if !ok {
		return
	}
	if create.UniqueKey != "" {
		j.uniqueKey, j.keyQueue = create.JobId, j.queue
		in.requireKeyFree(j, in.s.revived[j.uniqueKey+j.queue])
	}
	old := in.s.keyHolders[create.JobId]
	in.s.keyHolders[create.JobId], j.isDebounced = j, create.Template.Debounced
	if create.Template.Debounced && old != nil {
		j.predecessor, old.hasNewerJob = old.predecessor, !old.deleted
		if old.startedBy(in.number) && old.queue == j.queue {
			j.predecessor = old
		}
	}
	isHeld := old != nil && !old.deleted && old.queue == j.queue && !old.finishedBy(in.number) &&
		(create.UniqueKey != "" || !old.startedBy(in.number))
	switch replaces := create.outcome == storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED; {
	case isHeld != replaces:
		in.c.fail("K1: shard %d: key %s got a new job with outcome %s, and its previous job is %+v", in.shard, create.JobId, create.outcome, old)
	case replaces:
		in.replaced = append(in.replaced, old)
	}
}

// retakeKey checks K1 for a requeue: no other unfinished job has the unique key. A debounced job with safe defaults
// has no newer job.
func (in *entry) retakeKey(j *jobModel) {
	j.wasRequeued = true
	if j.isDebounced && j.hasNewerJob {
		in.c.fail("K1: shard %d: incarnation %d was requeued, although its debounce key has a newer job", in.shard, j.incarnation)
	}
	if j.uniqueKey != "" {
		j.keyQueue = j.queue
		in.requireKeyFree(j, in.s.keyHolders[j.uniqueKey], in.s.revived[j.uniqueKey+j.queue])
		in.s.revived[j.uniqueKey+j.queue] = j
	}
}

// followsPredecessor checks K1 for a lease: a debounced job with safe defaults starts only after its predecessor has finished, unless an
// operator has interfered with that. j may be nil.
func (in *entry) followsPredecessor(j *jobModel) {
	if j == nil || j.predecessor == nil {
		return
	}
	if old := j.predecessor; !old.deleted && !old.wasRequeued && old.changed < j.created && !old.finishedBy(in.number) {
		in.c.fail("K1: shard %d: incarnation %d has started beside its predecessor %+v", in.shard, j.incarnation, old)
	}
}

func (in *entry) requireKeyFree(j *jobModel, others ...*jobModel) {
	for _, other := range others {
		hasKey := other != nil && other != j && other.queue == j.queue && other.keyQueue == j.queue
		if hasKey && !other.deleted && !other.finishedBy(in.number) {
			in.c.fail("K1: shard %d: key %s has two unfinished jobs, %+v and %+v", in.shard, j.uniqueKey, j, other)
		}
	}
}

// createdWithKey checks K1 after the entry's events: a create is absorbed only by a job that has yet to finish or, with a
// debounce key, to start. A job that a new one has replaced is cancelled.
func (in *entry) createdWithKey(item *storagev1.CreateJob, r result.Item) {
	j := in.s.jobs[r.JobID]
	if j == nil || j.incarnation < r.Incarnation {
		in.c.fail("K1: shard %d: a create returned job %s, which does not exist", in.shard, r.JobID)
		return
	}
	before := in.number - 1
	if j.finishedBy(before) || j.deleted && j.changed <= before || item.DebounceKey != "" && j.startedBy(before) {
		in.c.fail("K1: shard %d: a create returned job %s, which no longer holds its key", in.shard, r.JobID)
	}
	for _, old := range in.replaced {
		if old.run == nil || old.run.ended != storagev1.EventType_EVENT_TYPE_CANCELLED {
			in.c.fail("K1: shard %d: incarnation %d was replaced and not cancelled", in.shard, old.incarnation)
		}
	}
	switch r.Create {
	case storagev1.CreateOutcome_CREATE_OUTCOME_EXISTS:
		in.c.count(UniqueKeyHeld)
	case storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED:
		in.c.count(Debounced)
	default:
		in.c.count(Created)
	}
}

// startedBy reports whether a one-shot job was leased in the entry with this number or before.
func (j *jobModel) startedBy(number int) bool {
	return j.run != nil && j.run.startedIn != 0 && j.run.startedIn <= number
}

// finishedBy reports whether a one-shot job ended in the entry with this number or before.
func (j *jobModel) finishedBy(number int) bool {
	return j.run != nil && j.run.ended != 0 && j.run.endedIn <= number
}
