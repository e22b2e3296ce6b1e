// Package deadletters requeues and purges dead letters, by id or as a task. Its parts belong to one
// fsm.Machine and are not safe for concurrent use.
package deadletters

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Queue requeues and purges dead letters.
type Queue struct {
	Tx         *txn.Tx
	Settings   *settings.Cache
	Records    *jobstore.Records
	Payloads   *jobstore.Payloads
	Status     *jobstore.Status
	Events     *events.Log
	Executions *executions.Store
	Sequences  *runs.Sequences
	Starter    *executions.Starter
	UniqueKeys *jobs.UniqueKeys
	Remover    *jobs.Remover
}

// Requeue requeues dead letters by id. Each is requeued only once per request id,
// because it may be dead again by the time the request is retried.
func (dl *Queue) Requeue(c *storagev1.RequeueDead) result.Result {
	if !bound.IsName(c.RequestId) {
		return result.Result{Refusal: result.Invalid("request_id", "malformed")}
	}
	if r := dl.OrderRefusal(c.Order); r != nil {
		return result.Result{Refusal: r}
	}
	if len(c.ExecutionIds) > 1 && len(c.ExecutionIds)*len(c.Order.GetPayload()) > bound.MaxRequeuedBytes {
		return result.Result{Refusal: result.Invalid("execution_ids", "has too many entries for a payload of this size; requeue fewer at a time")}
	}
	if len(c.ExecutionIds)*len(c.Order.GetForget()) > bound.MaxBatch {
		return result.Result{Refusal: result.Invalid("execution_ids", "has too many entries for this many names to forget; requeue fewer at a time")}
	}
	change := filters.ChangeOf(c.Order)
	differ := func(rec *storagev1.IdempotencyRecord) []string { return filters.ChangeDifference(change, rec.Order) }
	// If the request conflicts for any of the ids, change none of them.
	for _, s := range c.ExecutionIds {
		if id, err := dl.Tx.ParseExecutionID(s); err == nil {
			rec := dl.Records.Get(keys.MethodRequeue, id.Tenant, id.JobID, recordName(c.RequestId, &id))
			if rec != nil && len(differ(rec)) > 0 {
				dl.Tx.Meta.ConflictsTotal++
				return result.Result{Refusal: filters.OrderConflict(differ(rec))}
			}
		}
	}
	q := requeuer{Queue: dl, order: c.Order}
	return dl.eachDead(c.ExecutionIds, func(id *keys.Identity) result.Item {
		return dl.once(keys.MethodRequeue, c.RequestId, id, change, q.requeue)
	})
}

// Purge removes dead letters by id, each only once per request id.
func (dl *Queue) Purge(c *storagev1.PurgeDead) result.Result {
	if !bound.IsName(c.RequestId) {
		return result.Result{Refusal: result.Invalid("request_id", "malformed")}
	}
	return dl.eachDead(c.ExecutionIds, func(id *keys.Identity) result.Item {
		return dl.once(keys.MethodPurge, c.RequestId, id, nil,
			func(key []byte, e *storagev1.Execution) result.Item { return dl.Remove(key, e, c.Order) })
	})
}

// once is an idempotent withDead. It also records that an id was not a dead
// letter, since it may have become one by the time of a retry. Other refusals are not
// recorded, so that the request can succeed once their cause is gone.
func (dl *Queue) once(
	method byte, requestID string, id *keys.Identity, change *storagev1.DeadLetterOrder, do func(key []byte, e *storagev1.Execution) result.Item,
) result.Item {
	name := recordName(requestID, id)
	if first := dl.Records.Get(method, id.Tenant, id.JobID, name); first != nil {
		dl.Tx.Meta.DuplicatesTotal++
		switch {
		case first.PassedOver:
			return result.Item{Refusal: noDeadLetter(id), Duplicate: true}
		case method == keys.MethodPurge:
			return result.Item{State: storagev1.ExecutionState_EXECUTION_STATE_DEAD, Duplicate: true}
		default:
			return result.Item{State: storagev1.ExecutionState_EXECUTION_STATE_READY, Duplicate: true, Notes: first.Notes}
		}
	}
	item := dl.withDead(id, do)
	// Do not write records for a deleted tenant.
	passedOver := item.Refusal != nil && item.Refusal.Code == result.NotFound && !dl.Settings.TenantGone(id.Tenant)
	if item.Refusal == nil || passedOver {
		dl.Records.Put(method, id.Tenant, id.JobID, name, &storagev1.IdempotencyRecord{Order: change, PassedOver: passedOver, Notes: item.Notes})
	}
	return item
}

func (dl *Queue) withDead(id *keys.Identity, do func(key []byte, e *storagev1.Execution) result.Item) result.Item {
	if id.IsStep() {
		return result.Item{Refusal: result.Refuse(result.FailedPrecondition, "a workflow step is not a dead letter itself; use the id of its run")}
	}
	key := keys.OfExecution(keys.KindDead, id)
	value, ok := dl.Tx.Get(key)
	if !ok {
		return result.Item{Refusal: noDeadLetter(id)}
	}
	return do(key, rows.DecodeNamed(key, value, id))
}

// Remove removes a dead letter. order is nil if its retention has ended or its tenant
// is being deleted. A one-shot job is removed with it, unless a triggered execution of
// the job may be live or is a dead letter.
func (dl *Queue) Remove(key []byte, e *storagev1.Execution, order *storagev1.DeadLetterOrder) result.Item {
	dl.Executions.Purge(key, e)
	dl.notePurge(e, true)
	dl.emitOrder(storagev1.EventType_EVENT_TYPE_PURGED, e, order)
	if dl.Status.JobOf(e) == nil {
		dl.Payloads.Free(e.Tenant, e.JobId, e.Incarnation, key)
	} else if e.OneShot {
		id := keys.IdentityOf(e)
		dl.Remover.RemoveOneShot(&id)
	}
	return result.Item{State: e.State}
}

func (dl *Queue) emitOrder(t storagev1.EventType, e *storagev1.Execution, order *storagev1.DeadLetterOrder) *storagev1.Event {
	ev := dl.Events.Emit(t, e)
	ev.By, ev.RequestId = order.GetBy(), cmp.Or(order.GetRequestId(), ev.RequestId)
	return ev
}

// OrderRefusal refuses an order whose fields cannot be stored, or that moves work to a
// draining queue.
func (dl *Queue) OrderRefusal(o *storagev1.DeadLetterOrder) *result.Refusal {
	switch {
	case len(o.GetBy()) > bound.MaxNameBytes:
		return result.Invalid("requested_by", "more than %d bytes", bound.MaxNameBytes)
	case !bound.IsName(o.GetRequestId()):
		return result.Invalid("request_id", "malformed")
	case !bound.IsName(o.GetQueue()):
		return result.Invalid("to_queue", "malformed")
	case len(o.GetPayload()) > bound.MaxPayloadBytes:
		return result.Invalid("payload", "more than %d bytes", bound.MaxPayloadBytes)
	case len(o.GetContentType()) > bound.MaxNameBytes:
		return result.Invalid("content_type", "more than %d bytes", bound.MaxNameBytes)
	case len(o.GetForget()) > 0 && dl.Tx.Meta.Level < bound.JournalLevel:
		return result.Refuse(result.FailedPrecondition, "forget needs level %d", bound.JournalLevel)
	case len(o.GetForget()) > bound.MaxForgotten, !bound.AreJournalNames(o.GetForget()):
		return result.Invalid("forget", "more than %d names, or a malformed one", bound.MaxForgotten)
	case o.GetPayloadDigest() != 0:
		return result.Invalid("payload", "a request must not set the digest")
	}
	r := dl.Settings.DrainRefusal(o.GetQueue())
	if r != nil {
		r.Field = "to_queue"
	}
	return cmp.Or(r, redefinitionRefusal(o, dl.Tx.Meta.Level))
}

// notePurge records in e's job that e may be gone before the job's retention ends. A
// one-shot job needs no record, because it is removed with its execution, unless it has
// been triggered. isRemoved is false if e is only moving to another queue.
func (dl *Queue) notePurge(e *storagev1.Execution, isRemoved bool) {
	if !dl.Tx.HasJobFeatures() || e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
		return
	}
	j := dl.Status.JobOf(e)
	if j == nil || e.OneShot && !j.Triggered {
		return
	}
	isNoted := isRemoved && !e.OneShot && dl.Tx.Meta.Level >= bound.RemovedRunsLevel
	if isNoted {
		series.NoteRemoved(j, e)
	}
	if isNoted || j.PurgedToMs < e.NominalMs {
		j.PurgedToMs = max(j.PurgedToMs, e.NominalMs)
		dl.Tx.PutJob(keys.Job(e.Tenant, e.JobId), j)
	}
}

// recordName returns the idempotency key for a request's effect on one execution, or
// "" without a request id.
func recordName(requestID string, id *keys.Identity) string {
	if requestID == "" {
		return ""
	}
	return requestID + "\x00" + id.String() // no name has a zero byte: no two requests share a record
}

func (dl *Queue) eachDead(ids []string, do func(*keys.Identity) result.Item) result.Result {
	if len(ids) > bound.MaxBatch {
		return result.Result{Refusal: result.Invalid("execution_ids", "more than %d", bound.MaxBatch)}
	}
	items := make([]result.Item, len(ids))
	for i, s := range ids {
		id, err := dl.Tx.ParseExecutionID(s)
		if err != nil {
			items[i].Refusal = result.Invalid("execution_ids", "malformed")
			continue
		}
		items[i] = do(&id)
	}
	return result.Result{Items: items}
}

func noDeadLetter(id *keys.Identity) *result.Refusal {
	return result.Refuse(result.NotFound, "no dead letter %q", id.String())
}
