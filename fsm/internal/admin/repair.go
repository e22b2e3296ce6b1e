package admin

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Repairer applies the fixes that package check derives.
type Repairer struct {
	Tx        *txn.Tx
	Timers    *txn.Timers
	Expiry    *txn.Expiry
	Meter     *permits.UsageMeter
	Status    *jobstore.Status
	Tasks     *tasks.Registry
	Scheduler *recurring.Scheduler
	Runs      *runs.Table
}

// Repair corrects counters, and fixes each named row that still needs it.
func (rp *Repairer) Repair(c *storagev1.Repair) result.Result {
	if r := rp.validate(c); r != nil {
		return result.Result{Refusal: r}
	}
	rp.Runs.Save() // fixes read and write the rows of runs directly
	changed := rp.correctCounters(c.Recount)
	items := make([]result.Item, len(c.Rows))
	for i, named := range c.Rows {
		items[i].Duplicate = !rp.repairRow(named)
		changed = changed || !items[i].Duplicate
	}
	if changed {
		rp.Tx.Meta.Repairs++
	}
	return result.Result{Items: items}
}

func (rp *Repairer) validate(c *storagev1.Repair) *result.Refusal {
	gauges := rows.GaugesAtLevel(rp.Tx.Meta)
	switch {
	case len(c.Rows) > bound.MaxRepairRows:
		return result.Invalid("rows", "more than %d", bound.MaxRepairRows)
	case len(c.Recount.GetUsage()) > bound.MaxRepairRows:
		return result.Invalid("recount.usage", "more than %d", bound.MaxRepairRows)
	case len(c.Recount.GetCounters()) > len(gauges):
		return result.Invalid("recount.counters", "more than %d", len(gauges))
	case c.Recount != nil && c.Recount.Repairs != rp.Tx.Meta.Repairs:
		return result.Refuse(result.Moved, "the shard has been repaired since its rows were counted")
	}
	for _, named := range c.Rows {
		if !keys.IsState(named.Key) {
			return result.Invalid("rows", "%q is not the key of a replicated row", named.Key)
		}
	}
	for _, counter := range c.Recount.GetCounters() {
		if !slices.ContainsFunc(gauges, func(g rows.Gauge) bool { return g.Name == counter.Name }) {
			return result.Invalid("recount.counters", "there is no counter %q", counter.Name)
		}
	}
	return nil
}

// repairRow reports whether it changed anything.
func (rp *Repairer) repairRow(named *storagev1.RepairRow) bool {
	key := bytes.Clone(named.Key)
	value, ok := rp.Tx.Get(key)
	if !ok {
		return false
	}
	var r rows.Reader = rp.Tx
	if named.Rule == check.RuleJournal {
		if rp.Tx.Searched >= bound.MaxFindRows {
			return false // the next diagnosis names it again
		}
		r = chargedReader{rp.Tx}
	}
	f := check.PlanFix(r, rp.Tx.Meta, rp.Tasks.Releasing(), named, key, value)
	if f.Needed() && f.Action == named.Action {
		f.Apply(repairTarget{rp.Tx, rp})
		return true
	}
	if named.Action == storagev1.RowAction_ROW_ACTION_LOW_WATER {
		// An earlier row has lowered the mark, but the leader has not loaded this timer.
		rp.Timers.Announce(key, value)
	}
	return false
}

// chargedReader counts scanned rows against the entry's budget, because the fix of a journal reads all of it.
type chargedReader struct{ *txn.Tx }

func (r chargedReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	const bytesPerUnit = 512
	r.Tx.Scan(start, end, func(key, value []byte) bool {
		r.Searched += 1 + len(value)/bytesPerUnit
		return fn(key, value)
	})
}

// correctCounters reports whether there was anything to correct.
func (rp *Repairer) correctCounters(c *storagev1.Recount) bool {
	for _, counter := range c.GetCounters() {
		// Unsigned arithmetic wraps, which also mends a counter that has gone below zero.
		*rows.GaugeNamed(rp.Tx.Meta, counter.Name) += uint64(counter.Counted - counter.Stored)
	}
	for _, by := range c.GetUsage() {
		rp.Meter.Correct(by)
	}
	return len(c.GetCounters())+len(c.GetUsage()) > 0
}

// repairTarget implements check.FixTarget.
type repairTarget struct {
	rows.State
	r *Repairer
}

func (t repairTarget) StampMS() int64 { return t.r.Tx.Stamp }

func (t repairTarget) Remove(key []byte) {
	t.Delete(key)
	if key[0] == keys.KindReady {
		t.r.Tx.Effects.Unready = append(t.r.Tx.Effects.Unready, key)
	}
}

func (t repairTarget) PutExpiry(atMS int64, what byte, ref []byte) {
	t.r.Expiry.Put(atMS, what, ref)
}

func (t repairTarget) RestoreTimer(key, value []byte) { t.r.Timers.Restore(key, value) }

func (t repairTarget) RewindTimers(atMS int64, key, value []byte) {
	t.r.Timers.Rewind(atMS)
	t.r.Timers.Announce(key, value)
}

func (t repairTarget) Rearm(tenant, jobID string, j *storagev1.Job) {
	t.r.Scheduler.Rearm(tenant, jobID, j, 0)
	t.r.Tx.PutJob(keys.Job(tenant, jobID), j)
}

func (t repairTarget) SetStop(tenant, jobID string, s rows.Stop) {
	t.r.Status.SetMarker(tenant, jobID, s)
}

func (t repairTarget) BeginRelease(task *storagev1.Task) { t.r.Tasks.StartRelease(task) }

func (t repairTarget) MeterTenant(s *storagev1.TenantSettings) { t.r.Meter.TenantChanged(s) }
