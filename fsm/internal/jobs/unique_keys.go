package jobs

import (
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// UniqueKeys keeps a unique key to one unfinished job. That is the key's newest job, or one
// whose dead letter was requeued. Any number of finished jobs can lie between the two, so a
// requeue writes a record that names its job. It is stored as an idempotency record of the
// key's prefix and queue, and renewed for as long as the job is unfinished.
type UniqueKeys struct {
	Tx      *txn.Tx
	Records *jobstore.Records
	Status  *jobstore.Status
}

// newest returns the newest job of c's key. It returns nil if there is none, or if
// that job has been deleted or moved to a queue that the caller may have no access to.
func (u *UniqueKeys) newest(c *storagev1.CreateJob) (jobID string, j *storagev1.Job, r *result.Refusal) {
	return u.newestBefore(c, "")
}

// newestBefore is newest among the jobs of the key that are older than laterID, unless that is empty.
func (u *UniqueKeys) newestBefore(c *storagev1.CreateJob, laterID string) (jobID string, j *storagev1.Job, r *result.Refusal) {
	if jobID, j, r = u.rowBefore(c, laterID); !isInQueue(j, c.Template.Queue) {
		return "", nil, r
	}
	return jobID, j, nil
}

// isInQueue reports whether the one-shot job j, which may be nil, is in a queue and not deleted.
func isInQueue(j *storagev1.Job, queue string) bool {
	return j != nil && j.State != storagev1.JobState_JOB_STATE_DELETED && j.Queue == queue
}

// rowBefore is newestBefore, but also returns a job that has been deleted or moved.
func (u *UniqueKeys) rowBefore(c *storagev1.CreateJob, laterID string) (jobID string, j *storagev1.Job, r *result.Refusal) {
	prefix := append(keys.TenantPrefix(keys.KindJob, c.Tenant), c.JobId...)
	start, skipped := prefix, 0
	if laterID != "" {
		start = append(keys.Job(c.Tenant, laterID), 0)
	}
	u.Tx.Scan(start, keys.PrefixEnd(prefix), func(key, value []byte) bool {
		job, row := rows.DecodeJob(key, value)
		if row.UniqueKey == c.UniqueKey && row.DebounceKey == c.DebounceKey {
			jobID, j = strings.Clone(job.JobID), row
			return false
		}
		skipped++
		return skipped <= MaxKeyLookalikes
	})
	if skipped > MaxKeyLookalikes {
		return "", nil, result.Refuse(result.FailedPrecondition,
			"more than %d jobs without this key have ids that start with %q, which the key needs; use another key", MaxKeyLookalikes, c.JobId)
	}
	return jobID, j, nil
}

// holder returns the unfinished job that has c's unique key, or nil.
func (u *UniqueKeys) holder(c *storagev1.CreateJob) (jobID string, j *storagev1.Job, r *result.Refusal) {
	if jobID, j, r = u.newest(c); r != nil || j != nil && !search.LocateOneShot(u.Tx, c.Tenant, jobID, j).Finished {
		return jobID, j, r
	}
	rec := u.Records.Get(keys.MethodKeyHolder, c.Tenant, c.JobId, c.Template.Queue)
	if j = u.requeued(c.Tenant, c.Template.Queue, rec); j.GetUniqueKey() != c.UniqueKey {
		return "", nil, nil
	}
	return rec.JobId, j, nil
}

// requeued returns the job that rec names, if it is still unfinished and in the queue.
func (u *UniqueKeys) requeued(tenant, queue string, rec *storagev1.IdempotencyRecord) *storagev1.Job {
	if rec == nil {
		return nil
	}
	j := u.Status.JobOf(&storagev1.Execution{Tenant: tenant, JobId: rec.JobId, Incarnation: rec.Incarnation})
	if j == nil || j.Queue != queue || search.LocateOneShot(u.Tx, tenant, rec.JobId, j).Finished {
		return nil
	}
	return j
}

// keyOf returns a create with the unique or debounce key of e's job, in a queue.
func keyOf(e *storagev1.Execution, j *storagev1.Job, queue string) *storagev1.CreateJob {
	return &storagev1.CreateJob{
		Tenant: e.Tenant, JobId: idhash.KeyPrefix(keys.LeadingTag(e.JobId), queue, j.UniqueKey, j.DebounceKey),
		UniqueKey: j.UniqueKey, DebounceKey: j.DebounceKey, Template: &storagev1.Template{Queue: queue},
	}
}

// IsTaken reports whether the key of the deleted job j, whose execution is e, may belong to another job: an unfinished one with its
// unique key, or one with its debounce key that was created after sinceMS.
func (u *UniqueKeys) IsTaken(e *storagev1.Execution, j *storagev1.Job, sinceMS int64) bool {
	switch {
	case j.UniqueKey != "":
		_, other, r := u.holder(keyOf(e, j, j.Queue))
		return r != nil || other != nil
	case j.DebounceKey != "":
		_, other, r := u.newest(keyOf(e, j, j.Queue))
		return r != nil || other != nil && other.CreatedMs > sinceMS
	}
	return false
}

// Retake gives j its unique key back before its dead letter e is requeued to a queue. It
// refuses if another job has the key there.
func (u *UniqueKeys) Retake(e *storagev1.Execution, j *storagev1.Job, queue string) *result.Refusal {
	if j.UniqueKey == "" || !e.OneShot || u.Tx.Meta.Level < bound.RecoveryLevel {
		return nil
	}
	key := keyOf(e, j, queue)
	prefix := key.JobId
	switch otherID, other, r := u.holder(key); {
	case r != nil:
		return r
	case other != nil:
		return result.Refuse(result.FailedPrecondition,
			"the dead letter conflicts with the unfinished job %q, which has the same unique key", otherID)
	}
	if old := u.Records.Get(keys.MethodKeyHolder, e.Tenant, prefix, queue); old != nil {
		u.Tx.Delete(keys.Expiry(old.RecordedMs+bound.RecordKeptMS, keys.ExpireRecord, keys.Record(keys.MethodKeyHolder, e.Tenant, prefix, queue)[1:]))
	}
	u.Records.Put(keys.MethodKeyHolder, e.Tenant, prefix, queue, &storagev1.IdempotencyRecord{JobId: e.JobId, Incarnation: j.Incarnation})
	return nil
}

// Renew stores an expired record again if it names a job that still has its key.
func (u *UniqueKeys) Renew(key []byte, rec *storagev1.IdempotencyRecord) {
	k := keys.Read(key, keys.KindIdempotency)
	if k.Byte() != keys.MethodKeyHolder {
		return
	}
	if tenant, prefix, queue := k.Name(), k.Name(), k.Name(); u.requeued(tenant, queue, rec) != nil {
		u.Records.Put(keys.MethodKeyHolder, tenant, prefix, queue, rec)
	}
}

// noteHandler records the handler of a job with a unique key, so that a create for another handler can be refused.
func noteHandler(tx *txn.Tx, j *storagev1.Job, t *storagev1.Template) {
	if j.UniqueKey != "" && tx.Meta.Level >= bound.KeyOptionsLevel {
		j.HandlerHash = handlerHash(t)
	}
}

func handlerHash(t *storagev1.Template) uint64 {
	name := ""
	for _, header := range t.GetHeaders() {
		if header.GetKey() == jobheader.Handler {
			name = header.Value
		}
	}
	return xxhash.Sum64String(name) | 1
}
