package undelete

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// unindexed holds the ready or the leased executions of some jobs. Those rows are not ordered by job, so they are scanned once for all.
type unindexed struct {
	keysByJob  map[string][][]byte
	identities map[keys.Identity]bool
	isPartial  bool
}

// scanUnindexed collects the wanted executions among up to limit rows of a kind.
func scanUnindexed(r rows.Reader, kind byte, tenant string, limit int, wants func(*storagev1.Execution) bool) *unindexed {
	u := &unindexed{keysByJob: map[string][][]byte{}, identities: map[keys.Identity]bool{}}
	spans := []keys.Span{keys.PrefixSpan([]byte{kind})}
	if kind == keys.KindReady {
		spans = search.ReadySpans(r, tenant, "")
	}
	for _, span := range spans {
		r.Scan(span.Start, span.End, func(key, value []byte) bool {
			if limit--; limit < 0 {
				u.isPartial = true
			} else if e := rows.DecodeExecution(key, value); e.Tenant == tenant && wants(e) {
				id := keys.IdentityOf(rows.DecodeExecution(key, bytes.Clone(value))) // e is valid only during this call
				u.keysByJob[id.JobID], u.identities[id] = append(u.keysByJob[id.JobID], bytes.Clone(key)), true
			}
			return !u.isPartial
		})
	}
	return u
}
