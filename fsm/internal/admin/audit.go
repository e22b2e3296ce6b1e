package admin

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PutAudit stores audit records. They belong to no tenant and cause no events.
func PutAudit(tx *txn.Tx, expiry *txn.Expiry, c *storagev1.PutAudit) result.Result {
	if tx.Meta.Level < bound.AuditLevel {
		return result.Result{Refusal: result.Refuse(result.FailedPrecondition, "the audit log needs level %d; the shard is at level %d",
			bound.AuditLevel, tx.Meta.Level)}
	}
	if len(c.Records) > bound.MaxAuditBatch {
		return result.Result{Refusal: result.Invalid("records", "%d records; at most %d are allowed", len(c.Records), bound.MaxAuditBatch)}
	}
	for i, rec := range c.Records {
		if !rows.IsAuditRecord(rec) {
			return result.Result{Refusal: result.Invalid("records", "record %d has a malformed id or time, or too much text", i)}
		}
	}
	for _, rec := range c.Records {
		putAuditRecord(tx, expiry, rec)
	}
	return result.Result{}
}

func putAuditRecord(tx *txn.Tx, expiry *txn.Expiry, rec *storagev1.AuditRecord) {
	key, row := keys.Audit(rec), &storagev1.AuditRecord{}
	if value, ok := tx.Get(key); ok {
		rows.MustDecode(key, value, row.UnmarshalVT)
		rows.MergeAudit(row, rec)
	} else {
		// The fields are copied one by one, because a replica must not store fields that
		// only some binaries know.
		row = &storagev1.AuditRecord{
			Id: rec.Id, AtMs: rec.AtMs, Actor: rec.Actor, Address: rec.Address, Category: rec.Category, Action: rec.Action,
			Target: rec.Target, Detail: rec.Detail, Outcome: rec.Outcome, RequestId: rec.RequestId, Node: rec.Node, Count: rec.Count,
			// A serving node whose clock is behind must not shorten the retention.
			ExpiresMs: max(rec.AtMs, tx.Meta.ClockMs) + bound.AuditKeptMS,
		}
		expiry.Put(row.ExpiresMs, keys.ExpireAudit, key[1:])
	}
	tx.Put(key, row)
}
