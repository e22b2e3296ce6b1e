package jobstore

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// blobBytesPerRow is how much of a payload counts as one row of a step's work.
const blobBytesPerRow = 32 << 10

// Payloads stores large payloads in blob rows, and removes them when nothing needs them.
type Payloads struct {
	Tx       *txn.Tx
	Expiry   *txn.Expiry
	Settings *settings.Cache
}

// Store returns the template in its stored form. A large payload is moved to a
// blob row for the job's version.
func (p *Payloads) Store(t *storagev1.Template, tenant, jobID string, j *storagev1.Job) *storagev1.Template {
	if len(t.GetPayload()) <= bound.InlinePayloadBytes {
		return t
	}
	p.Tx.Set(keys.Blob(tenant, jobID, j.Incarnation, j.Version), bytes.Clone(t.Payload))
	slim := t.CloneVT()
	slim.Payload, slim.BlobVersion, slim.BlobSize = nil, j.Version, uint64(len(t.Payload))
	return slim
}

// Drop removes the blob of a replaced template. Nothing else uses that of an
// untriggered one-shot job. Otherwise existing executions may need it for as long as
// their history and dead letters are kept, so removal is deferred.
func (p *Payloads) Drop(tenant, jobID string, j *storagev1.Job, old *storagev1.Template) {
	key := keys.Blob(tenant, jobID, j.Incarnation, old.BlobVersion)
	if series.IsOneShot(j) && !j.Triggered {
		p.Tx.Delete(key)
		return
	}
	p.Expire(tenant, key, old)
}

// Expire schedules a check of a blob for when the executions that have ended by
// now are no longer retained.
func (p *Payloads) Expire(tenant string, key []byte, t *storagev1.Template) {
	kept := max(p.Settings.Retention(tenant, t)+bound.DayMS, p.Settings.DeadRetention(&storagev1.Execution{Template: t}))
	p.Expiry.Put(p.Tx.Meta.ClockMs+kept, keys.ExpireBlob, key[1:])
}

// Free removes the blob rows of a deleted job, unless it has a dead letter, which
// can be exported with its payload. None of its other executions is delivered again. A
// deleted tenant's blob rows are removed together, by its task.
//
// purged is the key of a dead letter that was just removed, or nil. The search starts there,
// so that a long purge does not pass over the storage engine's tombstones again and again.
func (p *Payloads) Free(tenant, jobID string, incarnation uint64, purged []byte) {
	if p.Tx.Meta.Level < bound.RecoveryLevel || p.Settings.TenantGone(tenant) {
		return
	}
	dead := binary.BigEndian.AppendUint64(keys.OfJob(keys.KindDead, tenant, jobID), incarnation)
	hasDeadFrom := func(start []byte) bool {
		key, _ := rows.First(p.Tx, start, keys.PrefixEnd(dead))
		return key != nil
	}
	if purged != nil && hasDeadFrom(purged) {
		return
	}
	blobs := keys.BlobPrefix(tenant, jobID, incarnation)
	key, payload := rows.First(p.Tx, blobs, keys.PrefixEnd(blobs))
	if p.Tx.Work += len(payload) / blobBytesPerRow; key != nil && !hasDeadFrom(dead) {
		p.Tx.DeleteRange(blobs, keys.PrefixEnd(blobs))
	}
}

// SweepJob removes the blob rows of a job that is gone or, if j reuses its id, of
// the incarnations before j. A dead letter can be exported with its payload, so blobs
// from the first incarnation with a dead letter onwards are kept for another day.
func (p *Payloads) SweepJob(tenant, jobID string, j *storagev1.Job) {
	below := uint64(math.MaxUint64)
	if j != nil {
		below = j.Incarnation
	}
	payloads, dead := keys.OfJob(keys.KindBlob, tenant, jobID), keys.OfJob(keys.KindDead, tenant, jobID)
	if payload, _ := rows.First(p.Tx, payloads, keys.BlobPrefix(tenant, jobID, below)); payload == nil {
		return
	}
	if letter, _ := rows.First(p.Tx, dead, binary.BigEndian.AppendUint64(bytes.Clone(dead), below)); letter != nil {
		below = binary.BigEndian.Uint64(letter[len(dead):])
		// Round to the start of a day, so that the checks for several incarnations
		// coincide.
		p.Expiry.Put((p.Tx.Stamp/bound.DayMS+1)*bound.DayMS, keys.ExpireJob, keys.Job(tenant, jobID)[1:])
	}
	p.SweepRange(payloads, keys.BlobPrefix(tenant, jobID, below))
}

// SweepRange removes the blob rows in a range. It checks first, because few jobs have
// any and a range delete costs more than a read.
func (p *Payloads) SweepRange(start, end []byte) {
	if key, _ := rows.First(p.Tx, start, end); key != nil {
		p.Tx.DeleteRange(start, end)
	}
}

// SweepBlob removes a payload that its job has replaced. If an execution may still run
// with it, it is checked again a day later. By now the payload has been kept as long
// as the history of the executions that used it, except for unusually long-lived ones.
func (p *Payloads) SweepBlob(key []byte) {
	tenant, jobID, incarnation, version, ok := keys.ParseBlob(key)
	if !ok {
		panic(keys.Corrupt(key))
	}
	if _, ok := p.Tx.Get(key); !ok {
		// It went with its job.
		return
	}
	if p.Tx.Meta.Level >= bound.UndeleteLevel {
		// An undelete can give a job a payload back that it had replaced.
		j := rows.ReadJob(p.Tx, tenant, jobID)
		if j != nil && j.Incarnation == incarnation && search.TemplateOf(p.Tx, tenant, jobID, j).GetBlobVersion() == version {
			return
		}
	}
	if p.inUse(tenant, jobID, incarnation, version) {
		p.Expiry.Put(p.Tx.Stamp+bound.DayMS, keys.ExpireBlob, key[1:])
		return
	}
	p.Tx.Delete(key)
}

// inUse reports whether a live execution or a dead letter, which can be requeued,
// uses a payload. It returns true if the bounded search cannot rule that out.
func (p *Payloads) inUse(tenant, jobID string, incarnation, version uint64) bool {
	has := func(e *storagev1.Execution) bool {
		return e != nil && e.Incarnation == incarnation && (e.Template.GetBlobVersion() == version || e.UpdatedTemplate.GetBlobVersion() == version)
	}
	f := search.NewFinder(p.Tx, bound.MaxFindRows)
	rowKeys, complete := f.Live(tenant, jobID, bound.MaxBatch)
	prefix := keys.OfJob(keys.KindDead, tenant, jobID)
	dead, next := rows.Page(p.Tx, prefix, keys.PrefixEnd(prefix), bound.MaxBatch)
	p.Tx.Searched += f.Spent + len(rowKeys) + len(dead)
	for _, key := range rowKeys {
		if e := rows.ExecutionAt(p.Tx, key); has(e) {
			return true
		}
	}
	for _, row := range dead {
		if has(rows.DecodeExecution(row.Key, row.Value)) {
			return true
		}
	}
	return !complete || next != nil
}
