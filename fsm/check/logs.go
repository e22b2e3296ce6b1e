package check

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// logRow checks that an index or a page of attempt logs can be read, and that something will remove it. A missing
// page is no violation, because readers report its lines as omitted.
func (c *checker) logRow(key, value []byte) {
	id, isPage, ok := keys.ParseLog(key)
	index := &storagev1.LogIndex{}
	unmarshal := index.UnmarshalVT
	if isPage {
		unmarshal = (&storagev1.LogPage{}).UnmarshalVT
	}
	switch {
	case !ok || unmarshal(value) != nil:
		c.fail(RuleRow, key, "the row cannot be decoded")
	case isPage:
		if !c.has(keys.LogIndex(&id)) {
			c.fail(RuleHousekeeping, key, "the page of a log has no index")
		}
	case index.ExpiresMs != 0:
		c.requireExpiry(key, index.ExpiresMs, keys.ExpireLog)
	case id.IsStep() && c.has(keys.OfExecution(keys.KindStep, &id)): // it expires with its run
	default:
		if _, isLive := c.liveLogs[keys.IdentityHash(&id)]; !isLive && !c.has(keys.OfExecution(keys.KindDead, &id)) {
			c.fail(RuleRow, key, "the log of execution %s never expires, but that is neither unfinished nor a dead letter", id)
		}
	}
}

// logFix schedules the removal of a log that has lost its expiry row or its index.
func (d deriver) logFix(key, value []byte) Fix {
	id, isPage, ok := keys.ParseLog(key)
	indexKey, index := keys.LogIndex(&id), &storagev1.LogIndex{}
	switch {
	case ok && !isPage && index.UnmarshalVT(value) == nil && index.ExpiresMs != 0:
		return d.ensureExpiry(index.ExpiresMs, keys.ExpireLog, key[1:])
	case ok && isPage && !d.has(indexKey):
		return Fix{storagev1.RowAction_ROW_ACTION_EXPIRY, func(w FixTarget) {
			index.ExpiresMs = d.sweepTime()
			w.Set(indexKey, rows.MustEncode(index.MarshalVT()))
			w.PutExpiry(index.ExpiresMs, keys.ExpireLog, indexKey[1:])
		}}
	}
	return Fix{}
}
