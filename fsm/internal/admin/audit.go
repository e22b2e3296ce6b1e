package admin

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/timers"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// AuditLog stores audit records.
type AuditLog struct {
	tx     *txn.Tx
	expiry *timers.Expiry
}

func NewAuditLog(tx *txn.Tx, expiry *timers.Expiry) *AuditLog {
	return &AuditLog{tx, expiry}
}

// Put stores audit records. They belong to no tenant and cause no events.
func (l *AuditLog) Put(c *storagev1.PutAudit) result.Result {
	if l.tx.Meta.Level < bound.AuditLevel {
		return result.Result{Refusal: result.Refuse(result.FailedPrecondition, "the audit log needs level %d; the shard is at level %d",
			bound.AuditLevel, l.tx.Meta.Level)}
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
		l.putRecord(rec)
	}
	return result.Result{}
}

func (l *AuditLog) putRecord(rec *storagev1.AuditRecord) {
	key, row := keys.Audit(rec), &storagev1.AuditRecord{}
	if value, ok := l.tx.Get(key); ok {
		rows.MustDecode(key, value, row.UnmarshalVT)
		rows.MergeAudit(row, rec)
	} else {
		// The fields are copied one by one, because a replica must not store fields that
		// only some binaries know.
		row = &storagev1.AuditRecord{
			Id: rec.Id, AtMs: rec.AtMs, Actor: rec.Actor, Address: rec.Address, Category: rec.Category, Action: rec.Action,
			Target: rec.Target, Detail: rec.Detail, Outcome: rec.Outcome, RequestId: rec.RequestId, Node: rec.Node, Count: rec.Count,
			// A serving node whose clock is behind must not shorten the retention.
			ExpiresMs: max(rec.AtMs, l.tx.Meta.ClockMs) + bound.AuditKeptMS,
		}
		l.expiry.Put(row.ExpiresMs, keys.ExpireAudit, key[1:])
	}
	l.tx.Put(key, row)
}
