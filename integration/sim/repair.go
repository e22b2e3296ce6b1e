package sim

import (
	"bytes"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// damageRequest is the request id of a command after which every replica damages its rows in the same way, as a bug in the state
// machine would.
const damageRequest = "damage"

// damageShard damages a random shard from time to time.
func (w *crew) damageShard() {
	c := w.c
	if !c.trouble {
		return
	}
	c.after(c.between(500*millisecond, 3*second), w.damageShard)
	w.send(c.randomShard(), &storagev1.Command{RequestId: damageRequest, Verify: &storagev1.Verify{Id: damageRequest}}, ignore)
}

// damage removes a row that can be derived from others, or miscounts the jobs. The choice depends only on the rows and the index.
func damage(s rows.State, meta *storagev1.Meta, index uint64) {
	var rowKeys [][]byte
	kind := []byte{keys.KindTimer, keys.KindTimer, keys.KindExpiry, keys.KindMeta}[index%4]
	s.Scan([]byte{kind}, []byte{kind + 1}, func(key, value []byte) bool {
		if isDerived(key, value) {
			rowKeys = append(rowKeys, bytes.Clone(key))
		}
		return true
	})
	if len(rowKeys) > 0 {
		s.Delete(rowKeys[index/4%uint64(len(rowKeys))])
		return
	}
	meta.Jobs += 3
	setMeta(s, meta)
}

func isDerived(key, value []byte) bool {
	if key[0] != keys.KindTimer {
		// The expiry row of a one-shot job is the only record that its dead letter was purged.
		const subkind, oneShot = 1 + 8, 'o'
		return key[0] == keys.KindExpiry && key[subkind] != oneShot
	}
	t, err := rows.DecodeTimer(key, value)
	return err == nil && t.Kind != keys.TimerOneShot && t.Kind != keys.TimerRetry // These two hold their executions.
}

// repairShard runs an operator who diagnoses and repairs a shard while it is damaged. The diagnosis may come from a stale replica,
// and is always out of date when its command is applied. It checks D1: no such damage is a loss.
func (w *crew) repairShard(shard uint32) {
	c := w.c
	if s, isRetired := c.layout.SplitOf(shard); isRetired {
		w.repairShard(s.Heir)
		w.repairShard(s.Other)
		return
	}
	again := func(result.Result) { c.after(c.between(100*millisecond, second), func() { w.repairShard(shard) }) }
	n := w.leader(shard)
	if s := c.model.shards[shard]; !s.damage.covers(s.index) || n == nil || n.failed || n.lacksChild(shard) {
		again(result.Result{})
		return
	}
	d := check.Diagnose(n.rows(shard))
	if len(d.Losses) > 0 {
		c.fail("D1: shard %d on %s cannot be repaired: %v", shard, n, d.Losses)
	}
	repair := &storagev1.Repair{Rows: d.Rows[:min(len(d.Rows), bound.MaxRepairRows)]}
	if len(d.Rows) == 0 {
		repair.Recount = d.Recount
	}
	// A repair runs in a node, so its diagnosis never reaches a cluster that is restored in the meantime.
	restores := c.report.Count(Restored)
	build := func(*node) *storagev1.Command {
		if c.report.Count(Restored) != restores {
			return nil
		}
		return &storagev1.Command{Repair: repair.CloneVT()}
	}
	c.after(c.between(millisecond, 200*millisecond), func() { w.ask(shard, build, again) })
}

// damagedRanges are the ranges of log indexes, without their ends, at which a shard's rows may be inconsistent.
type damagedRanges []indexRange

type indexRange struct{ from, to uint64 }

func (d damagedRanges) covers(index uint64) bool {
	return slices.ContainsFunc(d, func(r indexRange) bool { return r.from <= index && index < r.to })
}

func (d *damagedRanges) begin(index uint64) {
	if !d.covers(index) {
		*d = append(*d, indexRange{index, math.MaxUint64})
	}
}

// repaired records damage, and its end once a repair has left the rows consistent.
func (in *entry) repaired(cmd *storagev1.Command, r result.Result, rows rows.Reader) {
	s := in.s
	if cmd.RequestId == damageRequest {
		s.damage.begin(s.index)
	}
	if cmd.Repair == nil || !s.damage.covers(s.index) {
		return
	}
	if cmd.Repair.Recount != nil {
		in.c.count(CountersRepaired)
	}
	if slices.ContainsFunc(r.Items, func(item result.Item) bool { return !item.Duplicate }) {
		in.c.count(RowsRepaired)
	}
	// A usage count that is still in progress can make the counters wrong again when it is applied after the repair.
	isCountingUsage := len(permits.UsageBefore(rows, always).GetItems()) > 0
	if isConsistent(rows) && !isCountingUsage {
		s.damage[len(s.damage)-1].to = s.index
	}
}

func isConsistent(rows rows.Reader) bool {
	consistent := true
	check.Shard(rows, func(check.Violation) { consistent = false })
	return consistent
}
