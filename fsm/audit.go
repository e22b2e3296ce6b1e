package fsm

import (
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// AuditLevel is the level from which a shard accepts PutAudit. The command must not
	// be proposed to a shard below it, whose replicas may not know it.
	AuditLevel = 2
	// AuditIDBytes is the length of an audit record's id.
	AuditIDBytes = 16
	// MaxAuditBatch is the most records in one PutAudit. Each writes up to two rows.
	MaxAuditBatch = 250
	// MaxAuditRecordBytes limits the text of one audit record, over all its fields.
	MaxAuditRecordBytes = 4 << 10
	// AuditKeptMS is how long an audit record is kept.
	AuditKeptMS = 400 * dayMS
)

// AuditKey returns the key of an audit record. The time and the id are inverted, so that
// a scan finds the newest record first.
func AuditKey(rec *storagev1.AuditRecord) []byte {
	key := AuditKeysBefore(rec.AtMs + 1)
	for _, b := range rec.Id {
		key = append(key, ^b)
	}
	return key
}

// AuditKeysBefore returns the key at which the audit records with a time before ms start.
// Records from ms onwards have lower keys.
func AuditKeysBefore(ms int64) []byte {
	return appendTime(append(make([]byte, 0, 1+8+AuditIDBytes), KindAudit), -ms)
}

// IsAuditKey reports whether key has the form of an audit record's key.
func IsAuditKey(key []byte) bool { return len(key) == 1+8+AuditIDBytes && key[0] == KindAudit }

// ScanAudit calls fn for the audit records with keys in [start, end), newest first, until
// it returns false. fn may keep the record, but not the key.
func ScanAudit(r Reader, start, end []byte, fn func(key []byte, rec *storagev1.AuditRecord) bool) (err error) {
	r.Scan(start, end, func(key, value []byte) bool {
		rec := &storagev1.AuditRecord{}
		if rec.UnmarshalVT(value) != nil {
			err = corrupt(key)
			return false
		}
		return fn(key, rec)
	})
	return err
}

// MergeAudit adds to rec what another version of the same record knows. The first outcome
// is final, and the count only grows.
func MergeAudit(rec, other *storagev1.AuditRecord) {
	if rec.Outcome == "" {
		rec.Outcome = other.Outcome
	}
	rec.Count = max(rec.Count, other.Count)
}

// putAudit stores audit records. They belong to no tenant and cause no events.
func (a *apply) putAudit(c *storagev1.PutAudit) Result {
	if a.meta.Level < AuditLevel {
		return Result{Refusal: refuse(FailedPrecondition, "the audit log needs level %d; the shard is at level %d", AuditLevel, a.meta.Level)}
	}
	if len(c.Records) > MaxAuditBatch {
		return Result{Refusal: refuseField("records", "%d records; at most %d are allowed", len(c.Records), MaxAuditBatch)}
	}
	for i, rec := range c.Records {
		if !isAuditRecord(rec) {
			return Result{Refusal: refuseField("records", "record %d has a malformed id or time, or too much text", i)}
		}
	}
	for _, rec := range c.Records {
		a.putAuditRecord(rec)
	}
	return Result{}
}

func (a *apply) putAuditRecord(rec *storagev1.AuditRecord) {
	key, row := AuditKey(rec), &storagev1.AuditRecord{}
	if value, ok := a.s.Get(key); ok {
		mustDecode(key, value, row.UnmarshalVT)
		MergeAudit(row, rec)
	} else {
		// The fields are copied one by one, because a replica must not store fields that
		// only some binaries know.
		row = &storagev1.AuditRecord{
			Id: rec.Id, AtMs: rec.AtMs, Actor: rec.Actor, Address: rec.Address, Category: rec.Category, Action: rec.Action,
			Target: rec.Target, Detail: rec.Detail, Outcome: rec.Outcome, RequestId: rec.RequestId, Node: rec.Node, Count: rec.Count,
			// A serving node whose clock is behind must not shorten the retention.
			ExpiresMs: max(rec.AtMs, a.meta.ClockMs) + AuditKeptMS,
		}
		a.putExpiry(row.ExpiresMs, expireAudit, key[1:])
	}
	a.s.Set(key, mustEncode(row.MarshalVT()))
}

// isAuditRecord reports whether rec is within the state machine's limits. The outcome has
// its own limit, because it may be added later.
func isAuditRecord(rec *storagev1.AuditRecord) bool {
	if rec == nil || len(rec.Id) != AuditIDBytes || rec.AtMs < -maxInstantMS || rec.AtMs > maxInstantMS {
		return false
	}
	text := len(rec.Actor) + len(rec.Address) + len(rec.Action) + len(rec.Target) + len(rec.Detail) + len(rec.RequestId) + len(rec.Node)
	return text <= MaxAuditRecordBytes && len(rec.Outcome) <= maxNameBytes
}
