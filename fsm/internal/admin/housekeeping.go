package admin

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/deadletters"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Sweeper removes rows whose retention has ended.
type Sweeper struct {
	Tx          *txn.Tx
	Expiry      *txn.Expiry
	Permits     *permits.Limiter
	Payloads    *jobstore.Payloads
	Status      *jobstore.Status
	Events      *events.Log
	Executions  *executions.Store
	Logs        *executions.Logs
	UniqueKeys  *jobs.UniqueKeys
	Remover     *jobs.Remover
	DeadLetters *deadletters.Queue
	Runs        *runs.Table
}

// Sweep removes up to limit rows whose retention has ended at the entry's stamp. It spends the rest of the limit on the rows of earlier
// levels: first on completing the index of recurring jobs, and then on ordering the ready rows by due time.
func (sw *Sweeper) Sweep(c *storagev1.Housekeep) result.Result {
	limit := bound.StepLimit(c.Limit)
	removed, more := sw.Expiry.Sweep(limit, sw.expire)
	if removed < limit {
		n, moreHistory := sw.expireHistory(limit - removed)
		removed += n
		more = more || moreHistory
	}
	if rows.IsIndexingRecurring(sw.Tx.Meta) {
		more = sw.Tx.IndexOlderJobs(limit-removed) || len(sw.Tx.Meta.ReadyReorderCursor) > 0 || more
	} else {
		more = sw.Executions.ReorderReady(limit-removed) || more
	}
	removed += sw.Events.Trim(c) + removeExpiredFigures(sw.Tx)
	return result.Result{Removed: removed, More: more}
}

// expire removes the row that an expiry row refers to, unless that has changed since.
func (sw *Sweeper) expire(key []byte) {
	k := keys.Read(key, keys.KindExpiry)
	at := k.Time()
	what := k.Byte()
	if k.Bad {
		panic(keys.Corrupt(key))
	}
	ref := key[1+8+1:]
	switch what {
	case keys.ExpireJob:
		tenant, jobID, ok := keys.ParseJob(append([]byte{keys.KindJob}, ref...), keys.KindJob)
		if !ok {
			panic(keys.Corrupt(key))
		}
		sw.sweepTombstone(at, tenant, jobID)
	case keys.ExpireOneShot:
		id, ok := keys.ParseExecution(append([]byte{keys.KindDead}, ref...), keys.KindDead)
		if !ok {
			panic(keys.Corrupt(key))
		}
		sw.Remover.RemoveOneShot(&id)
	case keys.ExpireRecord:
		row := append([]byte{keys.KindIdempotency}, ref...)
		if rec := rows.Get[storagev1.IdempotencyRecord](sw.Tx, row); rec != nil && rec.RecordedMs+bound.RecordKeptMS <= at {
			sw.Tx.Delete(row)
			sw.UniqueKeys.Renew(row, rec)
		}
	case keys.ExpireTask:
		sw.Tx.Delete(append([]byte{keys.KindTask}, ref...))
	case keys.ExpireAudit:
		sw.Tx.Delete(append([]byte{keys.KindAudit}, ref...))
	case keys.ExpireBucket:
		sw.Permits.SweepBucket(at, append([]byte{keys.KindPermit}, ref...))
	case keys.ExpireBlob:
		sw.Payloads.SweepBlob(append([]byte{keys.KindBlob}, ref...))
	case keys.ExpireLog:
		sw.sweepLog(at, append([]byte{keys.KindAttemptLog}, ref...))
	case keys.ExpireJournal:
		sw.Executions.Journals.Sweep(at, keys.JournalAt(ref))
	case keys.ExpireRun:
		sw.Runs.Sweep(at, append([]byte{keys.KindRun}, ref...), func(step *storagev1.Execution) { sw.Executions.ExpireRecords(step, sw.Tx.Stamp) })
	case keys.ExpireDead:
		row := append([]byte{keys.KindDead}, ref...)
		id, ok := keys.ParseExecution(row, keys.KindDead)
		if !ok {
			panic(keys.Corrupt(key))
		}
		if value, ok := sw.Tx.Get(row); ok {
			if e := rows.DecodeNamed(row, value, &id); e.ExpiresMs <= at && !sw.Executions.KeepDead(row, e) {
				sw.DeadLetters.Remove(row, e, nil)
			}
		}
	default:
		panic(keys.Corrupt(key))
	}
}

// sweepLog removes an execution's logs, unless sweepOneShot may yet extend its history. Expiry rows are swept before history, so those
// logs get another hour.
func (sw *Sweeper) sweepLog(atMS int64, key []byte) {
	if id, _, ok := keys.ParseLog(key); ok {
		row := keys.Ended(keys.ExpiryBucket(atMS, 0), &id, keys.KindChar(id.Kind))
		if value, ok := sw.Tx.Get(row); ok {
			if e := rows.DecodeNamed(row, value, &id); e.OneShot && sw.Status.JobOf(e).GetTriggered() {
				sw.Logs.ExpireAt(e, keys.BucketEnd(keys.ExpiryBucket(sw.Tx.Stamp, bound.HourMS)))
			}
		}
	}
	sw.Logs.Sweep(atMS, key)
}

// sweepTombstone removes a deleted job's row and payloads, and cancels executions that
// the deletion missed. The stop marker stays as long as any of them may be live.
func (sw *Sweeper) sweepTombstone(atMS int64, tenant, jobID string) {
	key := keys.Job(tenant, jobID)
	j := rows.JobAt(sw.Tx, key)
	if j != nil && j.State == storagev1.JobState_JOB_STATE_DELETED && j.DeletedMs+bound.RecordKeptMS <= atMS {
		sw.sweepJob(tenant, jobID, j, false)
		j = nil
	}
	sw.Payloads.SweepJob(tenant, jobID, j)
	s := sw.Status.Marker(tenant, jobID)
	if s.DeletedTo == 0 {
		return
	}
	f := search.NewFinder(sw.Tx, bound.MaxFindRows)
	rowKeys, complete := f.Live(tenant, jobID, bound.InlineResume)
	sw.Tx.Searched += f.Spent
	for _, key := range rowKeys {
		e := rows.ExecutionAt(sw.Tx, key)
		if e == nil || e.Incarnation > s.DeletedTo {
			continue
		}
		sw.Executions.Cancel(key, e, "")
		complete = false
	}
	if !complete {
		sw.Expiry.Put(sw.Tx.Stamp+bound.HourMS, keys.ExpireJob, key[1:])
		return
	}
	sw.Status.SetMarker(tenant, jobID, rows.Stop{Paused: s.Paused})
}

// sweepJob removes a job's row and, if payloads is true, its blob rows.
func (sw *Sweeper) sweepJob(tenant, jobID string, j *storagev1.Job, payloads bool) {
	if j.Successor != "" { // The end of an execution that outlives the row could not wake it.
		sw.Executions.SetSuccessor(tenant, jobID, j, "")
	}
	sw.Tx.Delete(keys.Job(tenant, jobID))
	sw.Status.DropPause(tenant, jobID, j)
	if j.State != storagev1.JobState_JOB_STATE_DELETED {
		sw.Tx.Meta.Jobs--
	}
	sw.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_SWEPT, tenant, jobID, j)
	if !payloads {
		return
	}
	prefix := keys.BlobPrefix(tenant, jobID, j.Incarnation)
	sw.Payloads.SweepRange(prefix, keys.PrefixEnd(prefix))
}

// sweepOneShot removes a one-shot job whose history has expired. The row is also the
// create's idempotency record, so it becomes a tombstone first if it is younger than
// bound.RecordKeptMS. While a triggered execution may be live, the job and its history stay,
// because retention must not cancel accepted work.
func (sw *Sweeper) sweepOneShot(e *storagev1.Execution) {
	j := rows.ReadJob(sw.Tx, e.Tenant, e.JobId)
	if j == nil || j.Incarnation != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return
	}
	if j.Triggered && sw.Remover.MayLive(e.Tenant, e.JobId, e.Incarnation) {
		id, bucket := keys.IdentityOf(e), keys.ExpiryBucket(sw.Tx.Stamp, bound.HourMS)
		sw.Tx.Set(keys.Ended(bucket, &id, keys.CharSchedule), rows.EncodeNamed(e))
		sw.Logs.ExpireAt(e, keys.BucketEnd(bucket))
		return
	}
	if j.Triggered || j.CreatedMs+bound.RecordKeptMS > sw.Tx.Stamp {
		sw.Remover.RemoveFinished(e.Tenant, e.JobId, j)
		return
	}
	sw.Status.SetMarker(e.Tenant, e.JobId, rows.Stop{DeletedTo: sw.Status.Marker(e.Tenant, e.JobId).DeletedTo})
	if sw.Tx.HasJobFeatures() {
		sw.Tx.Meta.ExpiredToMs = max(sw.Tx.Meta.ExpiredToMs, e.NominalMs) // no row is left to show that the job existed
	}
	sw.sweepJob(e.Tenant, e.JobId, j, j.Version > 1 || e.Template.GetBlobVersion() != 0)
}

// expireHistory removes up to limit rows of expired buckets, and the one-shot jobs that
// they belong to.
func (sw *Sweeper) expireHistory(limit int) (removed int, more bool) {
	if limit <= 0 || sw.Tx.Stamp < 0 {
		return 0, limit <= 0
	}
	for _, expired := range keys.ExpiredHistory(sw.Tx.Stamp) {
		n, more := sw.expireHistoryIn(expired, limit-removed)
		if removed += n; more {
			return removed, true
		}
	}
	return removed, false
}

// expireHistoryIn removes the first limit rows in a range, and reports whether more remain.
func (sw *Sweeper) expireHistoryIn(expired keys.Span, limit int) (removed int, more bool) {
	page, next := rows.Page(sw.Tx, expired.Start, expired.End, limit)
	more = next != nil
	if len(page) == 0 {
		return 0, more
	}
	var runs []*storagev1.Execution
	for _, row := range page {
		ref := keys.MustEnded(row.Key)
		if ref.Char != keys.CharSchedule {
			continue
		}
		if e := rows.DecodeNamed(row.Key, row.Value, &ref.ID); e.OneShot {
			sw.sweepOneShot(e)
		} else if sw.Tx.Meta.Level >= bound.RemovedRunsLevel {
			runs = append(runs, e)
		}
	}
	sw.noteRemoved(runs)
	if !more {
		next = append(bytes.Clone(page[len(page)-1].Key), 0)
	}
	// Range deletions that overlap cost the storage engine the square of their number. The
	// writes are part of the hash chain, so level 1 must keep them as they were released.
	start := expired.Start
	if sw.Tx.Meta.Level >= bound.ShortRetentionLevel {
		start = page[0].Key
	}
	sw.Tx.DeleteRange(start, next)
	return len(page), more
}

// noteRemoved records executions of recurring jobs in their jobs. Those of one job are mostly consecutive, and then share a write.
func (sw *Sweeper) noteRemoved(runs []*storagev1.Execution) {
	for len(runs) > 0 {
		first, n := runs[0], 1
		for n < len(runs) && runs[n].JobId == first.JobId && runs[n].Tenant == first.Tenant && runs[n].Incarnation == first.Incarnation {
			n++
		}
		if j := sw.Status.JobOf(first); j != nil {
			for _, e := range runs[:n] {
				series.NoteRemoved(j, e)
			}
			sw.Tx.PutProgress(keys.Job(first.Tenant, first.JobId), j)
		}
		runs = runs[n:]
	}
}
