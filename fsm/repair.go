package fsm

import (
	"bytes"
	"strings"

	"github.com/cespare/xxhash/v2"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A repair has two halves. [Diagnose] reads a snapshot, may take long, and names the
// rows to repair. The Repair command examines each named row again and changes it only
// if the same fix is still needed, so an outdated or repeated command is harmless.
//
// Counters cannot be rechecked in a bounded entry. They are corrected by the difference
// that the snapshot showed, which other commands preserve because they change a counter
// together with its rows. A repair does not preserve it, so Meta.repairs counts the
// repairs, and a correction applies only at the count that its snapshot had.

// MaxRepairRows limits the rows, and the usage corrections, of one Repair command. A fix
// touches several rows.
const MaxRepairRows = 100

// structuralKinds are the kinds of rows that cannot be discarded, because the Machine
// caches them or they form a sequence.
const structuralKinds = "" + string(KindMeta) + string(KindStop) + string(KindEvent) + string(KindSettings) + string(KindTask) +
	string(KindPermit)

func isStateKey(key []byte) bool {
	return len(key) > 0 && key[0] >= stateStart[0] && key[0] < stateEnd[0]
}

func isDiscardable(key []byte) bool {
	return isStateKey(key) && strings.IndexByte(structuralKinds, key[0]) < 0
}

func (a *apply) repair(c *storagev1.Repair) Result {
	if r := a.repairRefusal(c); r != nil {
		return Result{Refusal: r}
	}
	changed := a.correctCounters(c.Recount)
	items := make([]Item, len(c.Rows))
	for i, named := range c.Rows {
		items[i].Duplicate = !a.repairRow(named)
		changed = changed || !items[i].Duplicate
	}
	if changed {
		a.meta.Repairs++
	}
	return Result{Items: items}
}

func (a *apply) repairRefusal(c *storagev1.Repair) *Refusal {
	switch {
	case len(c.Rows) > MaxRepairRows:
		return refuseField("rows", "more than %d", MaxRepairRows)
	case len(c.Recount.GetUsage()) > MaxRepairRows:
		return refuseField("recount.usage", "more than %d", MaxRepairRows)
	case len(c.Recount.GetCounters()) > len(gaugesOf(a.meta)):
		return refuseField("recount.counters", "more than %d", len(gaugesOf(a.meta)))
	case c.Recount != nil && c.Recount.Repairs != a.meta.Repairs:
		return refuse(Moved, "the shard has been repaired since its rows were counted")
	}
	for _, named := range c.Rows {
		if !isStateKey(named.Key) {
			return refuseField("rows", "%q is not the key of a replicated row", named.Key)
		}
	}
	for _, counter := range c.Recount.GetCounters() {
		if gaugeNamed(a.meta, counter.Name) == nil {
			return refuseField("recount.counters", "there is no counter %q", counter.Name)
		}
	}
	return nil
}

// repairRow reports whether it changed anything.
func (a *apply) repairRow(named *storagev1.RepairRow) bool {
	key := bytes.Clone(named.Key)
	value, ok := a.s.Get(key)
	if !ok {
		return false
	}
	d := deriver{a.s, a.meta, a.m.releases}
	var f fix
	switch named.Action {
	case storagev1.RowAction_ROW_ACTION_DISCARD:
		if isDiscardable(key) && xxhash.Sum64(value) == named.ValueHash {
			f = removal(named.Action, key)
		}
	case storagev1.RowAction_ROW_ACTION_SUSPEND_TIMER:
		f = d.suspension(key)
	default:
		f = d.fix(named.Rule, key, value)
	}
	if f.needed() && f.action == named.Action {
		f.apply(a)
		return true
	}
	if named.Action == storagev1.RowAction_ROW_ACTION_LOW_WATER {
		// An earlier row has lowered the mark, but the leader has not loaded this timer.
		a.announceTimer(key, value)
	}
	return false
}

// announceTimer reports a stored timer to the leader's wheel, which tolerates duplicates.
func (a *apply) announceTimer(key, value []byte) {
	if ref, err := DecodeTimer(key, value); err == nil {
		a.effects.Timers = append(a.effects.Timers, ref)
	}
}

// gauge is a counter of Meta that can be recomputed from the rows.
type gauge struct {
	name  string
	value *uint64
}

func gaugesOf(m *storagev1.Meta) [8]gauge {
	return [...]gauge{
		{"jobs", &m.Jobs}, {"waiting", &m.Waiting}, {"ready", &m.Ready}, {"leased", &m.Leased},
		{"retrying", &m.Retrying}, {"held", &m.Held}, {"dead", &m.Dead}, {"parked", &m.Parked},
	}
}

func gaugeNamed(m *storagev1.Meta, name string) *uint64 {
	for _, g := range gaugesOf(m) {
		if g.name == name {
			return g.value
		}
	}
	return nil
}

// correctCounters reports whether there was anything to correct.
func (a *apply) correctCounters(c *storagev1.Recount) bool {
	for _, counter := range c.GetCounters() {
		// Unsigned arithmetic wraps, which also mends a counter that has gone below zero.
		*gaugeNamed(a.meta, counter.Name) += uint64(counter.Counted - counter.Stored)
	}
	for _, by := range c.GetUsage() {
		if u := a.m.metering.tenants[by.Tenant]; u != nil && u.Era == by.Era && u.Counted {
			addUsage(a.m.metering.of([]byte(by.Tenant)), Usage{by.PendingJobs, by.ReadyExecutions, by.StoredBytes}, 1)
		}
	}
	return len(c.GetCounters())+len(c.GetUsage()) > 0
}

// gaugeOfRow returns the gauge of m that counts a row, or nil.
func gaugeOfRow(m *storagev1.Meta, key, value []byte) *uint64 {
	switch key[0] {
	case KindJob:
		if state, _ := stateOfRow(value); state != storagev1.JobState_JOB_STATE_DELETED {
			return &m.Jobs
		}
	case KindTimer:
		if timerKindOf(key) == TimerOneShot {
			return &m.Waiting
		}
	case KindReady:
		return &m.Ready
	case KindLeased:
		return &m.Leased
	case KindRetrying:
		return &m.Retrying
	case KindHeld:
		return &m.Held
	case KindDead:
		return &m.Dead
	case KindParked:
		return &m.Parked
	}
	return nil
}
