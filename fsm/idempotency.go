package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// recordedResult looks up an idempotency key. If it has been used, it returns true and
// the original result, or a conflict if the request differs.
func (a *apply) recordedResult(method byte, tenant, jobID, key string, hash []byte, differ func(*storagev1.IdempotencyRecord) []string) (Result, bool) {
	rec := a.record(method, tenant, jobID, key)
	if rec == nil {
		return Result{}, false
	}
	if bytes.Equal(rec.Hash, hash) {
		a.meta.DuplicatesTotal++
		return Result{Job: rec.Job, ExecutionID: rec.ExecutionId, Put: rec.Put}, true
	}
	a.meta.ConflictsTotal++
	return Result{Refusal: refuseConflict(differ(rec), "the idempotency key was already used by a different request")}, true
}

// record returns the record of an idempotency key, or nil.
func (a *apply) record(method byte, tenant, jobID, key string) *storagev1.IdempotencyRecord {
	if key == "" {
		return nil
	}
	return getRow[storagev1.IdempotencyRecord](a.s, recordKey(method, tenant, jobID, key))
}

// putRecord stores a result for at least recordKeptMS. It does nothing if key is
// empty.
func (a *apply) putRecord(method byte, tenant, jobID, key string, rec *storagev1.IdempotencyRecord) {
	if key == "" {
		return
	}
	rec.RecordedMs = a.meta.ClockMs
	row := recordKey(method, tenant, jobID, key)
	a.s.Set(row, mustEncode(rec.MarshalVT()))
	a.putExpiry(rec.RecordedMs+recordKeptMS, expireRecord, row[1:])
}

// updateDifference lists the fields in which an update differs from the one recorded
// for its key.
func updateDifference(c *storagev1.UpdateJob, rec *storagev1.IdempotencyRecord) []string {
	var fields []string
	for _, field := range c.Fields {
		if !slices.Contains(rec.Fields, field) || !sameField(field, c, rec.Job) {
			fields = append(fields, field)
		}
	}
	for _, field := range rec.Fields {
		if !slices.Contains(c.Fields, field) {
			fields = append(fields, field)
		}
	}
	if len(fields) == 0 {
		// Records do not store payloads, so that must be the difference.
		fields = []string{"payload"}
	}
	return fields
}
