package permits

import (
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file counts what each tenant with a quota stores.
//
// A tenant with a quota is metered. From the entry that sets the quota, every write to one of its rows adjusts its usage, so the shard has
// an exact total without scanning. Rows that existed before are counted once, by the leader in a snapshot, and added by a command. Quotas
// are enforced by admission control in the node, which sums the usage of all shards; the meter only counts. Tenants without a quota cost
// nothing.

// UsageMeter keeps the usage rows of the tenants that have a quota up to date.
type UsageMeter struct {
	Tx       *txn.Tx
	Settings *settings.Cache

	metering metering
}

func (m *UsageMeter) Load(r rows.Reader) {
	m.metering = metering{tenants: map[string]*storagev1.Usage{}, changed: map[string]bool{}}
	rows.ScanUsage(r, func(tenant string, u *storagev1.Usage) { m.metering.tenants[tenant] = u })
}

// Watch makes the entry's remaining writes count, if any tenant is metered.
func (m *UsageMeter) Watch() {
	if _, ok := m.Tx.State.(meteredState); !ok && len(m.metering.tenants) > 0 {
		m.Tx.State = meteredState{m.Tx.State, &m.metering}
	}
}

// Unmetered returns the entry's rows for writes that need not count.
func (m *UsageMeter) Unmetered() rows.State {
	if counted, ok := m.Tx.State.(meteredState); ok {
		return counted.State
	}
	return m.Tx.State
}

// TenantChanged starts or stops metering a tenant after its settings changed.
func (m *UsageMeter) TenantChanged(t *storagev1.TenantSettings) {
	isMetered := m.metering.tenants[t.Name] != nil
	switch has := settings.QuotaOf(t) != nil; {
	case has && !isMetered:
		m.metering.tenants[t.Name] = &storagev1.Usage{Era: t.Version}
		m.Watch()
	case !has && isMetered:
		delete(m.metering.tenants, t.Name)
		m.Tx.Delete(keys.Usage(t.Name))
	case has:
		m.metering.of([]byte(t.Name)) // the quota may have changed
		return
	default:
		return
	}
	m.metering.changed[t.Name] = true
}

// Count adds the usage that a tenant had before metering started.
func (m *UsageMeter) Count(c *storagev1.UsageBefore) result.Item {
	switch u := m.metering.tenants[c.Tenant]; {
	case u == nil || u.Era != c.Era:
		return result.Item{Refusal: result.Refuse(result.Moved, "the usage of tenant %q on this shard is not of generation %d", c.Tenant, c.Era)}
	case !u.Counted:
		u = m.metering.of([]byte(c.Tenant))
		rows.AddUsage(u, rows.Usage{PendingJobs: c.PendingJobs, ReadyExecutions: c.ReadyExecutions, StoredBytes: c.StoredBytes}, 1)
		u.Counted = true
	}
	return result.Item{}
}

// Correct applies a repair's correction, unless metering has started again since.
func (m *UsageMeter) Correct(by *storagev1.UsageCorrection) {
	if u := m.metering.tenants[by.Tenant]; u != nil && u.Era == by.Era && u.Counted {
		rows.AddUsage(m.metering.of([]byte(by.Tenant)),
			rows.Usage{PendingJobs: by.PendingJobs, ReadyExecutions: by.ReadyExecutions, StoredBytes: by.StoredBytes}, 1)
	}
}

// Save writes the usages that the entry has changed, each once.
func (m *UsageMeter) Save() {
	if len(m.metering.changed) == 0 {
		return
	}
	for _, tenant := range slices.Sorted(maps.Keys(m.metering.changed)) {
		u := m.metering.tenants[tenant]
		if u != nil {
			m.Tx.Put(keys.Usage(tenant), u)
		}
		m.Tx.Effects.Usage = append(m.Tx.Effects.Usage, result.UsageRef{Tenant: tenant, Settings: m.Settings.Tenants[tenant], Usage: u})
	}
	clear(m.metering.changed)
}

// metering caches the usage rows of metered tenants and tracks which of them the
// current entry has changed.
type metering struct {
	tenants map[string]*storagev1.Usage
	changed map[string]bool
}

// ScanUsage calls fn for the tenants that a shard meters.
func ScanUsage(r rows.Reader, fn func(result.UsageRef)) {
	rows.ScanUsage(r, func(tenant string, u *storagev1.Usage) {
		fn(result.UsageRef{Tenant: tenant, Settings: settings.ReadTenant(r, tenant), Usage: u})
	})
}

// of returns a tenant's usage for modification, or nil if the tenant is not metered.
func (m *metering) of(tenant []byte) *storagev1.Usage {
	u := m.tenants[string(tenant)]
	if u == nil || m.changed[string(tenant)] {
		return u
	}
	u = u.CloneVT() // others may still be reading the old one
	m.tenants[string(tenant)], m.changed[string(tenant)] = u, true
	return u
}

// meteredState wraps a State and updates the usage of metered tenants on every write.
type meteredState struct {
	rows.State
	metering *metering
}

// count adds a row's usage, multiplied by times.
func (m meteredState) count(key, value []byte, times int64) {
	if u := m.metering.of(rows.TenantOf(key, value)); u != nil {
		rows.AddUsage(u, rows.UsageOfRow(key, value), times)
	}
}

// uncount subtracts the usage of the row at key. A leased row's tenant is in its value
// rather than its key.
func (m meteredState) uncount(key []byte) {
	if key[0] != keys.KindLeased && m.metering.tenants[string(rows.TenantOf(key, nil))] == nil {
		return
	}
	if value, ok := m.Get(key); ok {
		m.count(key, value, -1)
	}
}

// Set assumes that a row it replaces belongs to the same tenant, which holds because
// lease keys are never reused.
func (m meteredState) Set(key, value []byte) {
	if m.metering.tenants[string(rows.TenantOf(key, value))] != nil {
		m.uncount(key)
		m.count(key, value, 1)
	}
	m.State.Set(key, value)
}

func (m meteredState) Delete(key []byte) {
	m.uncount(key)
	m.State.Delete(key)
}

func (m meteredState) DeleteRange(start, end []byte) {
	if start[0] != keys.KindEvent && !keys.IsFigures(start) {
		m.Scan(start, end, func(key, value []byte) bool {
			m.count(key, value, -1)
			return true
		})
	}
	m.State.DeleteRange(start, end)
}

// UsageBefore computes the usage that newly metered tenants had before metering
// started: the usage of their current rows minus what has been metered since. r must
// be a snapshot. keepGoing is called periodically and stops the scan by returning false.
// The result is nil if there is nothing to count or the scan was stopped.
func UsageBefore(r rows.Reader, keepGoing func() bool) *storagev1.CountUsage {
	var metered []string
	rows.ScanUsage(r, func(tenant string, _ *storagev1.Usage) { metered = append(metered, tenant) })
	return UsageBeforeOf(r, metered, keepGoing)
}

// UsageBeforeOf is UsageBefore for some tenants. It does not read the usage rows of the others.
func UsageBeforeOf(r rows.Reader, tenants []string, keepGoing func() bool) *storagev1.CountUsage {
	lack := map[string]*storagev1.Usage{}
	for _, tenant := range tenants {
		if u := rows.Get[storagev1.Usage](r, keys.Usage(tenant)); u != nil && !u.Counted {
			lack[tenant] = u
		}
		if len(lack) == bound.MaxBatch {
			break
		}
	}
	counted := rows.MeasureUsage(r, lack, keepGoing)
	if counted == nil {
		return nil
	}
	c := &storagev1.CountUsage{}
	for _, tenant := range slices.Sorted(maps.Keys(lack)) {
		before := counted[tenant]
		before.Add(rows.UsageOf(lack[tenant]), -1)
		c.Items = append(c.Items, &storagev1.UsageBefore{
			Tenant: tenant, Era: lack[tenant].Era, PendingJobs: before.PendingJobs, ReadyExecutions: before.ReadyExecutions,
			StoredBytes: before.StoredBytes,
		})
	}
	return c
}
