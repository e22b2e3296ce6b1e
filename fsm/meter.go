package fsm

import (
	"maps"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// metering caches the usage rows of metered tenants and tracks which of them the
// current entry has changed.
type metering struct {
	tenants map[string]*storagev1.Usage
	changed map[string]bool
}

func (m *Machine) loadUsage(r Reader) {
	m.metering = metering{tenants: map[string]*storagev1.Usage{}, changed: map[string]bool{}}
	scanUsage(r, func(tenant string, u *storagev1.Usage) { m.metering.tenants[tenant] = u })
}

func scanUsage(r Reader, fn func(tenant string, u *storagev1.Usage)) {
	scanUnder(r, []byte{KindPermit, permitUsage}, func(key, value []byte) bool {
		k := readKey(key, KindPermit)
		k.byte()
		tenant, u := k.name(), &storagev1.Usage{}
		if !k.end() {
			panic(corrupt(key))
		}
		mustDecode(key, value, u.UnmarshalVT)
		fn(tenant, u)
		return true
	})
}

// ScanUsage calls fn for the tenants that a shard meters.
func ScanUsage(r Reader, fn func(UsageRef)) {
	scanUsage(r, func(tenant string, u *storagev1.Usage) { fn(UsageRef{tenant, ReadTenant(r, tenant), u}) })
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

// meter wraps a State and updates the usage of metered tenants on every write.
type meter struct {
	State
	metering *metering
}

// count adds a row's usage, multiplied by times.
func (m meter) count(key, value []byte, times int64) {
	if u := m.metering.of(ownerOf(key, value)); u != nil {
		addUsage(u, usageOf(key, value), times)
	}
}

func addUsage(u *storagev1.Usage, by Usage, times int64) {
	sum := UsageOf(u)
	sum.Add(by, times)
	u.PendingJobs, u.ReadyExecutions, u.StoredBytes = sum.PendingJobs, sum.ReadyExecutions, sum.StoredBytes
}

// uncount subtracts the usage of the row at key. A leased row's tenant is in its value
// rather than its key.
func (m meter) uncount(key []byte) {
	if key[0] != KindLeased && m.metering.tenants[string(ownerOf(key, nil))] == nil {
		return
	}
	if value, ok := m.Get(key); ok {
		m.count(key, value, -1)
	}
}

// Set assumes that a row it replaces belongs to the same tenant, which holds because
// lease keys are never reused.
func (m meter) Set(key, value []byte) {
	if m.metering.tenants[string(ownerOf(key, value))] != nil {
		m.uncount(key)
		m.count(key, value, 1)
	}
	m.State.Set(key, value)
}

func (m meter) Delete(key []byte) {
	m.uncount(key)
	m.State.Delete(key)
}

func (m meter) DeleteRange(start, end []byte) {
	if start[0] != KindEvent {
		m.Scan(start, end, func(key, value []byte) bool {
			m.count(key, value, -1)
			return true
		})
	}
	m.State.DeleteRange(start, end)
}

// meterTenant starts or stops metering a tenant after its settings changed.
func (a *apply) meterTenant(t *storagev1.TenantSettings) {
	m := &a.m.metering
	isMetered := m.tenants[t.Name] != nil
	switch has := QuotaOf(t) != nil; {
	case has && !isMetered:
		m.tenants[t.Name] = &storagev1.Usage{Era: t.Version}
		if _, ok := a.s.(meter); !ok {
			a.s = meter{a.s, m}
		}
	case !has && isMetered:
		delete(m.tenants, t.Name)
		a.s.Delete(UsageKey(t.Name))
	case has:
		m.of([]byte(t.Name)) // the quota may have changed
		return
	default:
		return
	}
	m.changed[t.Name] = true
}

// countUsage adds the usage that a tenant had before metering started.
func (a *apply) countUsage(c *storagev1.UsageBefore) Item {
	switch u := a.m.metering.tenants[c.Tenant]; {
	case u == nil || u.Era != c.Era:
		return Item{Refusal: refuse(Moved, "the usage of tenant %q on this shard is not of generation %d", c.Tenant, c.Era)}
	case !u.Counted:
		u = a.m.metering.of([]byte(c.Tenant))
		addUsage(u, Usage{c.PendingJobs, c.ReadyExecutions, c.StoredBytes}, 1)
		u.Counted = true
	}
	return Item{}
}

// saveUsage writes the usages that the entry has changed, each once.
func (a *apply) saveUsage() {
	m := &a.m.metering
	if len(m.changed) == 0 {
		return
	}
	for _, tenant := range slices.Sorted(maps.Keys(m.changed)) {
		u := m.tenants[tenant]
		if u != nil {
			a.s.Set(UsageKey(tenant), mustEncode(u.MarshalVT()))
		}
		a.effects.Usage = append(a.effects.Usage, UsageRef{tenant, a.m.tenants[tenant], u})
	}
	clear(m.changed)
}
