package deadletters

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// StepRequeue advances a task that requeues dead letters.
//
// Dead letters are stored by job id, but those of a sequence must be requeued in the order of their incarnations, and may be too
// many to sort in one entry. The first pass therefore postpones each by writing a record whose key sorts in that order, and a second
// pass consumes the records. They are stored among the idempotency records, so they follow their sequence through a split, and
// expire if a restore ends the task. The kind of the cursor's key says which pass is running.
func (dl *Queue) StepRequeue(t *storagev1.Task, limit int) {
	q := requeuer{Queue: dl, order: t.Order, taskID: t.Id}
	isOrdered := dl.Tx.Meta.Level >= bound.OrderedRequeueLevel
	postponed := append([]byte{keys.KindIdempotency}, keys.RowsPrefix(keys.MethodPostponed, t.Filter.GetTenant(), "")...)
	if !bytes.HasPrefix(t.Cursor, postponed) {
		limit -= dl.scanDead(t, limit, q.hasBudget, func(key []byte, e *storagev1.Execution) {
			if isOrdered && e.Template.GetSequence() != nil {
				q.postpone(e)
			} else {
				q.requeueInTask(t, key, e)
			}
		})
		if t.Finished && isOrdered {
			t.Cursor = postponed
		}
	}
	if bytes.HasPrefix(t.Cursor, postponed) {
		dl.scan(t, postponed, limit, q.hasBudget, func(row rows.Row) { q.requeuePostponed(t, row) })
	}
	if t.Finished {
		filters.DropOrderPayload(t.Order)
	}
}

func (q *requeuer) requeueInTask(t *storagev1.Task, key []byte, e *storagev1.Execution) {
	item := q.requeue(key, e)
	q.noteInTask(t, e, item)
	q.count(t, item)
}

// hasBudget reports whether a task's step may requeue another dead letter.
func (q *requeuer) hasBudget() bool { return q.writtenBytes < bound.MaxPayloadBytes }

func (q *requeuer) postponedKey(tenant, jobID string, incarnation uint64) []byte {
	return keys.Record(keys.MethodPostponed, tenant, keys.LeadingTag(jobID), fmt.Sprintf("%s\x00%016x", q.taskID, incarnation))
}

// postpone leaves e to the second pass. The record is dated ahead so that it does not expire during a long outage.
func (q *requeuer) postpone(e *storagev1.Execution) {
	key := q.postponedKey(e.Tenant, e.JobId, e.Incarnation)
	if old := rows.Get[storagev1.IdempotencyRecord](q.Tx, key); old != nil { // an interrupted task had the same id
		q.dropPostponed(key, old)
	}
	rec := &storagev1.IdempotencyRecord{ExecutionId: keys.ExecutionID(e), RecordedMs: q.Tx.Meta.ClockMs + bound.DefaultDeadRetentionMS}
	q.Tx.Put(key, rec)
	q.Records.Expiry.Put(rec.RecordedMs+bound.RecordKeptMS, keys.ExpireRecord, key[1:])
}

func (q *requeuer) dropPostponed(key []byte, rec *storagev1.IdempotencyRecord) {
	q.Tx.Delete(key)
	q.Tx.Delete(keys.Expiry(rec.RecordedMs+bound.RecordKeptMS, keys.ExpireRecord, key[1:]))
}

// requeuePostponed consumes a record, unless it is another task's. The dead letter may have been requeued or purged meanwhile.
func (q *requeuer) requeuePostponed(t *storagev1.Task, row rows.Row) {
	rec := &storagev1.IdempotencyRecord{}
	rows.MustDecode(row.Key, row.Value, rec.UnmarshalVT)
	id, err := keys.ParseExecutionID(rec.ExecutionId)
	if err != nil || !bytes.Equal(row.Key, q.postponedKey(id.Tenant, id.JobID, id.Incarnation)) {
		return
	}
	q.dropPostponed(row.Key, rec)
	key := keys.OfExecution(keys.KindDead, &id)
	if e := rows.ExecutionAt(q.Tx, key); e != nil && q.selects(t, e) {
		q.requeueInTask(t, key, e)
	}
}

// isSelected reports whether the requeue includes a later job of e's sequence.
func (q *requeuer) isSelected(e *storagev1.Execution, incarnation uint64) bool {
	if q.taskID == "" {
		return slices.Contains(q.order.GetTogetherWith(), incarnation)
	}
	_, isPostponed := q.Tx.Get(q.postponedKey(e.Tenant, e.JobId, incarnation))
	return isPostponed
}

// StepPurge advances a task that purges dead letters.
func (dl *Queue) StepPurge(t *storagev1.Task, limit int) {
	dl.scanDead(t, limit, func() bool { return true }, func(key []byte, e *storagev1.Execution) { dl.count(t, dl.Remove(key, e, t.Order)) })
}

// scanDead is scan for the dead letters that the task selects.
func (dl *Queue) scanDead(t *storagev1.Task, limit int, hasBudget func() bool, visit func(key []byte, e *storagev1.Execution)) int {
	return dl.scan(t, keys.RowsPrefix(keys.KindDead, t.Filter.GetTenant(), t.Filter.GetJobId()), limit, hasBudget, func(row rows.Row) {
		id := keys.MustIdentity(row.Key)
		t.SeenCount++
		if e := rows.DecodeNamed(row.Key, row.Value, &id); dl.selects(t, e) {
			visit(row.Key, e)
		}
	})
}

// scan moves the task's cursor over up to limit rows with a prefix, and returns how many it has read.
func (dl *Queue) scan(t *storagev1.Task, prefix []byte, limit int, hasBudget func() bool, visit func(rows.Row)) int {
	start := prefix
	if len(t.Cursor) > 0 {
		start = t.Cursor
	}
	page, next := rows.Page(dl.Tx, start, keys.PrefixEnd(prefix), limit)
	for _, row := range page {
		if !hasBudget() {
			next = row.Key
			break
		}
		visit(row)
	}
	t.Cursor, t.Finished = next, next == nil
	return len(page)
}

// selects reports whether a dead letter matches the task's filter, and existed when the task started.
func (dl *Queue) selects(t *storagev1.Task, e *storagev1.Execution) bool {
	s := filters.DeadLettersOf(t.Filter, dl.Tx.Meta.Level)
	// An undelete can bring an error's location to a level whose other replicas know only the groups by pattern.
	isByPattern := s.Group != "" && dl.Tx.Meta.Level < bound.SelectionLevel
	if isByPattern && s.Group != filters.DeadGroupID(spec.DeadReason(e), filters.ErrorPattern(e.Error)) {
		return false
	}
	return e.FinishedMs <= t.CreatedMs && !dl.mayStartTwice(t, e) && filters.Selects(dl.Tx, cmp.Or(t.Filter.GetSelection(), s), e)
}

// mayStartTwice reports whether t is a requeue from a backup, and e is at-most-once work that it may have started in the old cluster.
func (dl *Queue) mayStartTwice(t *storagev1.Task, e *storagev1.Execution) bool {
	isRestored := t.CreatedMs < dl.Tx.Meta.Released.GetRestoredMs()
	return isRestored && t.Kind == storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD && spec.UsesAtMostOnce(e.Template)
}

func (dl *Queue) count(t *storagev1.Task, item result.Item) {
	if item.Refusal == nil {
		t.DoneCount++
	} else if dl.Tx.Meta.Level >= bound.RecoveryLevel {
		t.RefusedCount++
	}
}

// SameSelection reports whether two filters select the same dead letters.
func (dl *Queue) SameSelection(a, b *storagev1.Filter) bool {
	level := dl.Tx.Meta.Level
	return proto.Equal(filters.DeadLettersOf(a, level), filters.DeadLettersOf(b, level)) && proto.Equal(a.GetSelection(), b.GetSelection())
}
