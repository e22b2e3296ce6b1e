package sim

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// audit writes three versions of an audit record at once: the intent and two outcomes. They may be applied in any order.
func (w *crew) audit() {
	c := w.c
	_, hash := w.key()
	shard := c.randomShard()
	for _, outcome := range []string{"", "ok", "unavailable"} {
		record := &storagev1.AuditRecord{Id: slices.Concat(hash, hash), AtMs: c.trueMS(), Outcome: outcome, Count: c.rng.Uint64N(5)}
		w.send(shard, &storagev1.Command{PutAudit: &storagev1.PutAudit{Records: []*storagev1.AuditRecord{record}}}, ignore)
	}
}

// auditRecord holds the fields of an audit record that its later versions can change.
type auditRecord struct {
	outcome string
	count   uint64
}

func (in *entry) audited(cmd *storagev1.PutAudit) {
	for _, r := range cmd.GetRecords() {
		old := in.s.audit[string(r.Id)]
		in.s.audit[string(r.Id)] = auditRecord{cmp.Or(old.outcome, r.Outcome), max(old.count, r.Count)}
	}
}

// checkAudit checks A1: a shard has each of its audit records once, with the first outcome and the highest count.
func (c *cluster) checkAudit(shard uint32, rows rows.Reader) {
	want, found := c.model.shards[shard].audit, 0
	err := query.ScanAudit(rows, []byte{keys.KindAudit}, []byte{keys.KindAudit + 1}, func(_ []byte, r *storagev1.AuditRecord) bool {
		if found++; want[string(r.Id)] != (auditRecord{r.Outcome, r.Count}) {
			c.fail("A1: shard %d has the audit record {%v}, want %+v", shard, r, want[string(r.Id)])
		}
		return true
	})
	if err != nil || found != len(want) {
		c.fail("A1: shard %d has %d audit records, want %d (%v)", shard, found, len(want), err)
	}
}
