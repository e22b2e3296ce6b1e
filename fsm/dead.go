package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// requeueDead requeues dead letters by id. Each is requeued only once per request id,
// because it may be dead again by the time the request is retried.
func (a *apply) requeueDead(c *storagev1.RequeueDead) Result {
	if !isName(c.RequestId) {
		return Result{Refusal: refuseField("request_id", "malformed")}
	}
	if r := a.orderRefusal(c.Order); r != nil {
		return Result{Refusal: r}
	}
	if len(c.ExecutionIds) > 1 && len(c.ExecutionIds)*len(c.Order.GetPayload()) > MaxRequeuedBytes {
		return Result{Refusal: refuseField("execution_ids", "has too many entries for a payload of this size; requeue fewer at a time")}
	}
	change := changeOf(c.Order)
	differ := func(rec *storagev1.IdempotencyRecord) []string { return changeDifference(change, rec.Order) }
	// If the request conflicts for any of the ids, change none of them.
	for _, s := range c.ExecutionIds {
		if id, err := ParseExecutionID(s); err == nil {
			rec := a.record(methodRequeue, id.Tenant, id.JobID, recordName(c.RequestId, &id))
			if rec != nil && len(differ(rec)) > 0 {
				a.meta.ConflictsTotal++
				return Result{Refusal: otherOrder(differ(rec))}
			}
		}
	}
	q := requeuer{apply: a, order: c.Order}
	return eachDead(c.ExecutionIds, func(id *Identity) Item {
		return a.deadOnce(methodRequeue, c.RequestId, id, change, q.requeue)
	})
}

func (a *apply) purgeDead(c *storagev1.PurgeDead) Result {
	if !isName(c.RequestId) {
		return Result{Refusal: refuseField("request_id", "malformed")}
	}
	return eachDead(c.ExecutionIds, func(id *Identity) Item {
		return a.deadOnce(methodPurge, c.RequestId, id, nil, func(key []byte, e *storagev1.Execution) Item { return a.purge(key, e, c.Order) })
	})
}

// deadOnce is an idempotent withDead. It also records that an id was not a dead
// letter, since it may have become one by the time of a retry. Other refusals are not
// recorded, so that the request can succeed once their cause is gone.
func (a *apply) deadOnce(
	method byte, requestID string, id *Identity, change *storagev1.DeadLetterOrder, do func(key []byte, e *storagev1.Execution) Item,
) Item {
	name := recordName(requestID, id)
	if first := a.record(method, id.Tenant, id.JobID, name); first != nil {
		a.meta.DuplicatesTotal++
		switch {
		case first.PassedOver:
			return Item{Refusal: noDeadLetter(id), Duplicate: true}
		case method == methodPurge:
			return Item{State: storagev1.ExecutionState_EXECUTION_STATE_DEAD, Duplicate: true}
		default:
			return Item{State: storagev1.ExecutionState_EXECUTION_STATE_READY, Duplicate: true}
		}
	}
	item := a.withDead(id, do)
	// Do not write records for a deleted tenant.
	passedOver := item.Refusal != nil && item.Refusal.Code == NotFound && !a.m.tenantGone(id.Tenant)
	if item.Refusal == nil || passedOver {
		a.putRecord(method, id.Tenant, id.JobID, name, &storagev1.IdempotencyRecord{Order: change, PassedOver: passedOver})
	}
	return item
}

// recordName returns the idempotency key for a request's effect on one execution, or
// "" without a request id.
func recordName(requestID string, id *Identity) string {
	if requestID == "" {
		return ""
	}
	return requestID + "\x00" + id.String() // no name has a zero byte: no two requests share a record
}

func eachDead(ids []string, do func(*Identity) Item) Result {
	if len(ids) > MaxBatch {
		return Result{Refusal: refuseField("execution_ids", "more than %d", MaxBatch)}
	}
	items := make([]Item, len(ids))
	for i, s := range ids {
		id, err := ParseExecutionID(s)
		if err != nil {
			items[i].Refusal = refuseField("execution_ids", "malformed")
			continue
		}
		items[i] = do(&id)
	}
	return Result{Items: items}
}

func (a *apply) withDead(id *Identity, do func(key []byte, e *storagev1.Execution) Item) Item {
	key := identKey(KindDead, id)
	value, ok := a.s.Get(key)
	if !ok {
		return Item{Refusal: noDeadLetter(id)}
	}
	return do(key, decodeNamed(key, value, id))
}

func noDeadLetter(id *Identity) *Refusal { return refuse(NotFound, "no dead letter %q", id.String()) }

// purge removes a dead letter. order is nil if its retention has ended or its tenant
// is being deleted. A one-shot job is removed with it, unless a triggered execution of
// the job may be live or is a dead letter.
func (a *apply) purge(key []byte, e *storagev1.Execution, order *storagev1.DeadLetterOrder) Item {
	a.dropDead(key, e)
	a.notePurge(e)
	a.emitOrder(storagev1.EventType_EVENT_TYPE_PURGED, e, order)
	if a.jobOf(e) == nil {
		a.freePayloads(jobIncarnation{jobName{e.Tenant, e.JobId}, e.Incarnation}, key)
	} else if e.OneShot {
		id := IdentityOf(e)
		a.removeOneShot(&id)
	}
	return Item{State: e.State}
}

func (a *apply) emitOrder(t storagev1.EventType, e *storagev1.Execution, order *storagev1.DeadLetterOrder) *storagev1.Event {
	ev := a.emit(t, e)
	ev.By, ev.RequestId = order.GetBy(), cmp.Or(order.GetRequestId(), ev.RequestId)
	return ev
}

// orderRefusal refuses an order whose fields cannot be stored, or that moves work to a
// draining queue.
func (a *apply) orderRefusal(o *storagev1.DeadLetterOrder) *Refusal {
	switch {
	case len(o.GetBy()) > maxNameBytes:
		return refuseField("requested_by", "more than %d bytes", maxNameBytes)
	case !isName(o.GetRequestId()):
		return refuseField("request_id", "malformed")
	case !isName(o.GetQueue()):
		return refuseField("to_queue", "malformed")
	case len(o.GetPayload()) > maxPayloadBytes:
		return refuseField("payload", "more than %d bytes", maxPayloadBytes)
	case len(o.GetContentType()) > maxNameBytes:
		return refuseField("content_type", "more than %d bytes", maxNameBytes)
	case o.GetPayloadDigest() != 0:
		return refuseField("payload", "a request must not set the digest")
	}
	r := a.m.drainRefusal(o.GetQueue())
	if r != nil {
		r.Field = "to_queue"
	}
	return r
}

// changeOf returns the changes that an order makes, with a digest instead of the
// payload, or nil if it makes none. They distinguish a retry from a different order.
// The requester is left out, so that anyone can poll the task's progress.
func changeOf(o *storagev1.DeadLetterOrder) *storagev1.DeadLetterOrder {
	if o.GetQueue() == "" && !o.GetHasPayload() && !o.GetHasContentType() {
		return nil
	}
	c := &storagev1.DeadLetterOrder{
		Queue: o.Queue, HasPayload: o.HasPayload, HasContentType: o.HasContentType, ContentType: o.ContentType,
		PayloadDigest: o.PayloadDigest,
	}
	if o.HasPayload && c.PayloadDigest == 0 {
		c.PayloadDigest = xxhash.Sum64(o.Payload)
	}
	return c
}

// changeDifference lists the fields in which two orders differ.
func changeDifference(a, b *storagev1.DeadLetterOrder) (fields []string) {
	if a.GetQueue() != b.GetQueue() {
		fields = append(fields, "to_queue")
	}
	if a.GetHasPayload() != b.GetHasPayload() || a.GetPayloadDigest() != b.GetPayloadDigest() {
		fields = append(fields, "payload")
	}
	if a.GetHasContentType() != b.GetHasContentType() || a.GetContentType() != b.GetContentType() {
		fields = append(fields, "content_type")
	}
	return fields
}

func otherOrder(fields []string) *Refusal {
	return refuseConflict(fields, "the request id was already used by a requeue with different changes")
}

// requeuer applies one requeue order to dead letters.
type requeuer struct {
	*apply
	order *storagev1.DeadLetterOrder
	// payloadOf and blobVersion identify the blob row last written for the order's
	// payload, which executions of the same job share.
	payloadOf   jobIncarnation
	blobVersion uint64
	// writtenBytes counts the payload bytes written.
	writtenBytes int
}

type jobIncarnation struct {
	jobName
	incarnation uint64
}

// requeue makes a dead letter ready, with a full budget of attempts. Attempt numbers
// continue from the last one.
func (q *requeuer) requeue(key []byte, e *storagev1.Execution) Item {
	jobKey := JobKey(e.Tenant, e.JobId)
	j := getJob(q.s, jobKey)
	gone := j == nil || j.Incarnation != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED
	if gone || q.m.stopOf(e) == storagev1.JobState_JOB_STATE_DELETED {
		return Item{State: e.State, Refusal: refuse(FailedPrecondition, "its job was deleted")}
	}
	queue := cmp.Or(q.order.GetQueue(), e.Template.GetQueue())
	if r := q.m.drainRefusal(queue); r != nil {
		return Item{State: e.State, Refusal: r}
	}
	if r := (uniqueKeys{q.apply}).retake(e, j, queue); r != nil {
		return Item{State: e.State, Refusal: r}
	}
	q.dropDead(key, e)
	e.BudgetBase = e.Attempt
	e.FinishedMs, e.Error = 0, ""
	// A requeued execution neither blocks the schedule nor counts towards
	// pause_after_failures.
	e.Blocks, e.Tracked = false, false
	changed := q.change(e, j)
	e.Restored = false
	if !e.OneShot && slices.Contains(changed, "queue") {
		q.notePurge(e) // the other queue may keep its history for a shorter time
		if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL && q.meta.Level >= recoveryLevel {
			j.Triggered = true // for mayHaveMoved, since notePurge covers only scheduled executions
			q.s.Set(jobKey, mustEncode(j.MarshalVT()))
		}
	}
	if e.OneShot && j.Queue != e.Template.GetQueue() {
		// The job's row must point to the execution's new stream.
		setStream(j, e.Template)
		q.s.Set(jobKey, mustEncode(j.MarshalVT()))
	}
	q.emitOrder(storagev1.EventType_EVENT_TYPE_REQUEUED, e, q.order).Changed = changed
	q.admit(e, nil)
	return Item{State: e.State}
}

// change applies the order's changes to e and records them in its requeue history.
func (q *requeuer) change(e *storagev1.Execution, j *storagev1.Job) (changed []string) {
	o := q.order
	if o == nil {
		return nil
	}
	r := &storagev1.Requeue{AtMs: q.meta.ClockMs, Attempt: e.Attempt, By: o.By, RequestId: o.RequestId}
	if o.Queue != "" && o.Queue != e.Template.Queue {
		r.FromQueue, r.ToQueue = e.Template.Queue, o.Queue
		e.Template.Queue = o.Queue
		changed = append(changed, "queue")
	}
	if o.HasPayload {
		r.NewPayload = true
		q.setPayload(e, j)
		changed = append(changed, "payload")
	}
	if o.HasContentType && o.ContentType != e.Template.ContentType {
		r.NewContentType = true
		e.Template.ContentType = o.ContentType
		changed = append(changed, "content_type")
	}
	if len(e.Requeues) >= maxKeptRequeues {
		e.Requeues = e.Requeues[len(e.Requeues)-maxKeptRequeues+1:]
	}
	e.Requeues = append(e.Requeues, r)
	e.RequeuesTotal++
	return changed
}

// setPayload gives e the order's payload. The old blob row is kept, because the job or
// other executions may use it, unless e is a one-shot job's own execution.
func (q *requeuer) setPayload(e *storagev1.Execution, j *storagev1.Job) {
	t := e.Template
	if e.OneShot && t.BlobVersion != 0 {
		q.dropBlob(e.Tenant, e.JobId, j, t)
	}
	e.Progress = nil // the progress refers to the old payload
	t.Payload, t.PayloadRef, t.BlobVersion, t.BlobSize = q.order.Payload, "", 0, 0
	if len(q.order.Payload) > inlinePayloadBytes {
		t.Payload, t.BlobVersion, t.BlobSize = nil, q.putPayload(e), uint64(len(q.order.Payload))
	}
	q.writtenBytes += len(t.Payload)
}

// requeuedBlob marks the version of a blob written by a requeue. The remaining bits
// are the fencing number of an ended lease, so the version cannot collide with a job
// version or another requeue.
const requeuedBlob = 1 << 63

// putPayload writes the order's payload to a blob row and returns its version. The
// order's recurring or triggered executions of one job share a blob, which is removed
// when none can need it. A one-shot job's own blob is removed with the job.
func (q *requeuer) putPayload(e *storagev1.Execution) uint64 {
	of := jobIncarnation{jobName{e.Tenant, e.JobId}, e.Incarnation}
	if !e.OneShot && q.payloadOf == of {
		return q.blobVersion
	}
	version := requeuedBlob | q.unusedFencing(e)
	key := BlobKey(e.Tenant, e.JobId, e.Incarnation, version)
	q.s.Set(key, bytes.Clone(q.order.Payload))
	q.writtenBytes += len(q.order.Payload)
	if !e.OneShot {
		q.expireBlob(e.Tenant, key, e.Template)
		q.payloadOf, q.blobVersion = of, version
	}
	return version
}

// unusedFencing returns a fencing number that no other requeue uses as a blob's version. A
// restored dead letter may not have been leased since its last requeue, or ever, so it takes
// a new one.
func (q *requeuer) unusedFencing(e *storagev1.Execution) uint64 {
	if !e.Restored {
		return e.Attempts[len(e.Attempts)-1].Fencing
	}
	q.meta.Fencing++
	return q.meta.Fencing
}
