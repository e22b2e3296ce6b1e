package fsm

import (
	"github.com/carillon-scheduler/carillon/internal/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// uniqueKeys keeps a unique key to one unfinished job. That is the key's newest job, or one
// whose dead letter was requeued. Any number of finished jobs can lie between the two, so a
// requeue writes a record that names its job. It is stored as an idempotency record of the
// key's prefix and queue, and renewed for as long as the job is unfinished.
type uniqueKeys struct{ *apply }

// holder returns the unfinished job that has c's unique key, or nil.
func (u uniqueKeys) holder(c *storagev1.CreateJob) (jobID string, j *storagev1.Job, r *Refusal) {
	if jobID, j, r = u.keyHolder(c); r != nil || j != nil && !locateOneShot(u.s, c.Tenant, jobID, j).finished {
		return jobID, j, r
	}
	rec := u.record(methodKeyHolder, c.Tenant, c.JobId, c.Template.Queue)
	if j = u.requeued(c.Tenant, c.Template.Queue, rec); j.GetUniqueKey() != c.UniqueKey {
		return "", nil, nil
	}
	return rec.JobId, j, nil
}

// requeued returns the job that rec names, if it is still unfinished and in the queue.
func (u uniqueKeys) requeued(tenant, queue string, rec *storagev1.IdempotencyRecord) *storagev1.Job {
	if rec == nil {
		return nil
	}
	j := u.jobOf(&storagev1.Execution{Tenant: tenant, JobId: rec.JobId, Incarnation: rec.Incarnation})
	if j == nil || j.Queue != queue || locateOneShot(u.s, tenant, rec.JobId, j).finished {
		return nil
	}
	return j
}

// retake gives j its unique key back before its dead letter e is requeued to a queue. It
// refuses if another job has the key there.
func (u uniqueKeys) retake(e *storagev1.Execution, j *storagev1.Job, queue string) *Refusal {
	if j.UniqueKey == "" || !e.OneShot || u.meta.Level < recoveryLevel {
		return nil
	}
	prefix := idhash.KeyPrefix(tagOfPrefix(e.JobId), queue, j.UniqueKey, "")
	key := &storagev1.CreateJob{Tenant: e.Tenant, JobId: prefix, UniqueKey: j.UniqueKey, Template: &storagev1.Template{Queue: queue}}
	switch otherID, other, r := u.holder(key); {
	case r != nil:
		return r
	case other != nil:
		return refuse(FailedPrecondition, "the dead letter conflicts with the unfinished job %q, which has the same unique key", otherID)
	}
	if old := u.record(methodKeyHolder, e.Tenant, prefix, queue); old != nil {
		u.s.Delete(expiryKey(old.RecordedMs+recordKeptMS, expireRecord, recordKey(methodKeyHolder, e.Tenant, prefix, queue)[1:]))
	}
	u.putRecord(methodKeyHolder, e.Tenant, prefix, queue, &storagev1.IdempotencyRecord{JobId: e.JobId, Incarnation: j.Incarnation})
	return nil
}

// renew stores an expired record again if it names a job that still has its key.
func (u uniqueKeys) renew(key []byte, rec *storagev1.IdempotencyRecord) {
	k := readKey(key, KindIdempotency)
	if k.byte() != methodKeyHolder {
		return
	}
	if tenant, prefix, queue := k.name(), k.name(), k.name(); u.requeued(tenant, queue, rec) != nil {
		u.putRecord(methodKeyHolder, tenant, prefix, queue, rec)
	}
}
