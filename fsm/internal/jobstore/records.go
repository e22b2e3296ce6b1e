package jobstore

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Records stores the results of requests by idempotency key.
type Records struct {
	Tx     *txn.Tx
	Expiry *txn.Expiry
}

// Replay looks up an idempotency key. If it has been used, it returns true and
// the original result, or a conflict if the request differs.
func (rs *Records) Replay(
	method byte, tenant, jobID, key string, hash []byte, differ func(*storagev1.IdempotencyRecord) []string,
) (result.Result, bool) {
	rec := rs.Get(method, tenant, jobID, key)
	if rec == nil {
		return result.Result{}, false
	}
	if bytes.Equal(rec.Hash, hash) {
		rs.Tx.Meta.DuplicatesTotal++
		return result.Result{Job: rec.Job, ExecutionID: rec.ExecutionId, Put: rec.Put}, true
	}
	rs.Tx.Meta.ConflictsTotal++
	return result.Result{Refusal: result.Conflict(differ(rec), "the idempotency key was already used by a different request")}, true
}

// Get returns the record of an idempotency key, or nil.
func (rs *Records) Get(method byte, tenant, jobID, key string) *storagev1.IdempotencyRecord {
	if key == "" {
		return nil
	}
	return rows.Get[storagev1.IdempotencyRecord](rs.Tx, keys.Record(method, tenant, jobID, key))
}

// Put stores a result for at least bound.RecordKeptMS. It does nothing if key is
// empty.
func (rs *Records) Put(method byte, tenant, jobID, key string, rec *storagev1.IdempotencyRecord) {
	if key == "" {
		return
	}
	rec.RecordedMs = rs.Tx.Meta.ClockMs
	row := keys.Record(method, tenant, jobID, key)
	rs.Tx.Put(row, rec)
	rs.Expiry.Put(rec.RecordedMs+bound.RecordKeptMS, keys.ExpireRecord, row[1:])
}
