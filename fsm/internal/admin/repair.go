package admin

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/diagnose"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/timers"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/internal/usage"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Repairer applies the fixes that package diagnose derives.
type Repairer struct {
	tx        *txn.Tx
	timers    *timers.Index
	expiry    *timers.Expiry
	meter     *usage.Meter
	status    *jobstore.Status
	tasks     *tasks.Registry
	scheduler *recurring.Scheduler
}

func NewRepairer(
	tx *txn.Tx, timers *timers.Index, expiry *timers.Expiry, meter *usage.Meter, status *jobstore.Status, tasks *tasks.Registry,
	scheduler *recurring.Scheduler,
) *Repairer {
	return &Repairer{tx, timers, expiry, meter, status, tasks, scheduler}
}

// Repair corrects counters, and fixes each named row that still needs it.
func (rp *Repairer) Repair(c *storagev1.Repair) result.Result {
	if r := rp.validate(c); r != nil {
		return result.Result{Refusal: r}
	}
	changed := rp.correctCounters(c.Recount)
	items := make([]result.Item, len(c.Rows))
	for i, named := range c.Rows {
		items[i].Duplicate = !rp.repairRow(named)
		changed = changed || !items[i].Duplicate
	}
	if changed {
		rp.tx.Meta.Repairs++
	}
	return result.Result{Items: items}
}

func (rp *Repairer) validate(c *storagev1.Repair) *result.Refusal {
	switch {
	case len(c.Rows) > bound.MaxRepairRows:
		return result.Invalid("rows", "more than %d", bound.MaxRepairRows)
	case len(c.Recount.GetUsage()) > bound.MaxRepairRows:
		return result.Invalid("recount.usage", "more than %d", bound.MaxRepairRows)
	case len(c.Recount.GetCounters()) > len(rows.GaugesOf(rp.tx.Meta)):
		return result.Invalid("recount.counters", "more than %d", len(rows.GaugesOf(rp.tx.Meta)))
	case c.Recount != nil && c.Recount.Repairs != rp.tx.Meta.Repairs:
		return result.Refuse(result.Moved, "the shard has been repaired since its rows were counted")
	}
	for _, named := range c.Rows {
		if !keys.IsState(named.Key) {
			return result.Invalid("rows", "%q is not the key of a replicated row", named.Key)
		}
	}
	for _, counter := range c.Recount.GetCounters() {
		if rows.GaugeNamed(rp.tx.Meta, counter.Name) == nil {
			return result.Invalid("recount.counters", "there is no counter %q", counter.Name)
		}
	}
	return nil
}

// repairRow reports whether it changed anything.
func (rp *Repairer) repairRow(named *storagev1.RepairRow) bool {
	key := bytes.Clone(named.Key)
	value, ok := rp.tx.Get(key)
	if !ok {
		return false
	}
	f := diagnose.Plan(rp.tx, rp.tx.Meta, rp.tasks.Releasing(), named, key, value)
	if f.Needed() && f.Action == named.Action {
		f.Apply(repairTarget{rp.tx, rp})
		return true
	}
	if named.Action == storagev1.RowAction_ROW_ACTION_LOW_WATER {
		// An earlier row has lowered the mark, but the leader has not loaded this timer.
		rp.timers.Announce(key, value)
	}
	return false
}

// correctCounters reports whether there was anything to correct.
func (rp *Repairer) correctCounters(c *storagev1.Recount) bool {
	for _, counter := range c.GetCounters() {
		// Unsigned arithmetic wraps, which also mends a counter that has gone below zero.
		*rows.GaugeNamed(rp.tx.Meta, counter.Name) += uint64(counter.Counted - counter.Stored)
	}
	for _, by := range c.GetUsage() {
		rp.meter.Correct(by)
	}
	return len(c.GetCounters())+len(c.GetUsage()) > 0
}

// repairTarget implements diagnose.Target.
type repairTarget struct {
	rows.State
	r *Repairer
}

func (t repairTarget) StampMS() int64 { return t.r.tx.Stamp }

func (t repairTarget) Remove(key []byte) {
	t.Delete(key)
	if key[0] == keys.KindReady {
		t.r.tx.Effects.Unready = append(t.r.tx.Effects.Unready, key)
	}
}

func (t repairTarget) PutExpiry(atMS int64, what byte, ref []byte) {
	t.r.expiry.Put(atMS, what, ref)
}

func (t repairTarget) RestoreTimer(key, value []byte) { t.r.timers.Restore(key, value) }

func (t repairTarget) RewindTimers(atMS int64, key, value []byte) {
	t.r.timers.Rewind(atMS)
	t.r.timers.Announce(key, value)
}

func (t repairTarget) Rearm(tenant, jobID string, j *storagev1.Job) {
	t.r.scheduler.Rearm(tenant, jobID, j, 0)
	t.r.tx.Put(keys.Job(tenant, jobID), j)
}

func (t repairTarget) SetStop(tenant, jobID string, s rows.Stop) {
	t.r.status.SetMarker(tenant, jobID, s)
}

func (t repairTarget) BeginRelease(task *storagev1.Task) { t.r.tasks.StartRelease(task) }

func (t repairTarget) MeterTenant(s *storagev1.TenantSettings) { t.r.meter.TenantChanged(s) }
