package jobs

import (
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The receipt of a create with an idempotency key is kept for at least bound.RecordKeptMS: in the
// job's row, then in its tombstone, and in an idempotency record if a new job overwrites that.
//
// A client that may retry even later sends a deadline within that time. Receipts are removed and
// deadlines pass by the same clock, which never goes back, so each retry either finds the receipt
// or is refused.

func receipt(j *storagev1.Job) result.Item {
	return result.Item{Incarnation: j.Incarnation, CreatedMS: j.CreatedMs, FirstMS: series.FirstNominal(j)}
}

// deadlineRefusal refuses a create whose deadline has come. The caller has found no receipt for it.
func (cr *Creator) deadlineRefusal(c *storagev1.CreateJob) *result.Refusal {
	if c.CreateBeforeMs == 0 || cr.Tx.Meta.ClockMs < c.CreateBeforeMs || cr.Tx.Meta.Level < bound.CreateBeforeLevel {
		return nil
	}
	return &result.Refusal{
		Code: result.FailedPrecondition, Field: "create_before",
		Message: "create_before has passed, and no receipt of an earlier try is stored; this try created nothing",
	}
}

// keepReceipt saves the receipt in a tombstone that is about to be overwritten.
func (cr *Creator) keepReceipt(tenant, jobID string, old *storagev1.Job) {
	if old.CreateKey == 0 || old.CreatedMs+bound.RecordKeptMS <= cr.Tx.Meta.ClockMs || cr.Tx.Meta.Level < bound.CreateBeforeLevel {
		return
	}
	cr.Records.Put(keys.MethodCreate, tenant, jobID, strconv.FormatUint(old.CreateKey, 16), &storagev1.IdempotencyRecord{
		Hash: old.CreateHash, Incarnation: old.Incarnation, CreatedMs: old.CreatedMs, FirstMs: series.FirstNominal(old),
	})
}

// displacedReceipt returns the result of a create whose receipt keepReceipt has saved. The job that
// displaced it has a row for at least as long, so only a create that finds a row needs to check.
func (cr *Creator) displacedReceipt(c *storagev1.CreateJob) (item result.Item, ok bool) {
	if c.KeyHash == 0 || cr.Tx.Meta.Level < bound.CreateBeforeLevel {
		return item, false
	}
	rec := cr.Records.Get(keys.MethodCreate, c.Tenant, c.JobId, strconv.FormatUint(c.KeyHash, 16))
	if rec == nil {
		return item, false
	}
	if !spec.IsHashOf(rec.Hash, c) {
		return result.Item{Refusal: cr.keyConflict("idempotency_key")}, true
	}
	cr.Tx.Meta.DuplicatesTotal++
	return result.Item{Incarnation: rec.Incarnation, CreatedMS: rec.CreatedMs, FirstMS: rec.FirstMs, Duplicate: true}, true
}
