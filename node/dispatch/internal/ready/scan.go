package ready

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

const (
	// scanReads bounds the rows that each phase of a scan reads. scanSkips is the number of rows that it skips before
	// it seeks instead, which is about the cost of one seek.
	scanReads = 8192
	scanSkips = 16
	// loadChunk is the most memory that each phase fills.
	loadChunk = 1024
)

// Scan is one incremental load of a level. It has three phases: it finds unloaded tenants, finds unloaded flows of
// the tenants in memory, and refills the flows that are running low. Each phase resumes where the last scan stopped and
// reads as much as fits.
//
// BeginScan prepares it under the lock, Read runs mostly without the lock, and EndScan merges the results under the
// lock.
type Scan struct {
	// mu is the dispatcher's lock, which guards level.
	mu    sync.Locker
	level *Level
	// The scan merges the stored ready rows with the due set.
	rows fsm.Reader
	due  timers.Snapshot
	// resets is level.resets at the start of the scan. If that changes, the results are discarded.
	resets int
	nowMS  int64
	// walk is the walk over unloaded tenants, and found holds its results.
	walk  walk
	found []visit
	// known lists the tenants in memory that need more flows. refills lists the flows that need more keys.
	known   []visit
	refills []run
	// capacity is the memory that each phase may use. left and reads are the remaining memory and the rows read in the
	// current phase.
	capacity, left, reads int
	// flowCapacity bounds the flows of a newly found tenant, and keyCapacity the keys of a newly found flow.
	flowCapacity, keyCapacity int
	err                       error
}

// visit is a walk over the flows of one tenant.
type visit struct {
	walk
	// tenant is nil if the tenant was not in memory.
	tenant *tenantFlows
	name   string
	prefix []byte
	runs   []run
}

// run holds the keys that a scan read from one flow.
type run struct {
	prefix []byte
	// items is the number of keys that the flow already has in memory. The run reads at most capacity keys, starting at
	// from.
	items    int
	from     []byte
	capacity int
	keys     []item
	// cut means that more rows may follow the keys.
	cut bool
}

// BeginScan starts a load of the level, if it needs one.
func (ix *Index) BeginScan(lvl *Level) (*Scan, bool) {
	lvl.queued = false
	if ix.budget.crowded() {
		ix.trimFlows()
	}
	if !ix.budget.needsLoad(lvl) {
		ix.scheduleLoad(lvl)
		ix.dropIfEmpty(lvl)
		return nil, false
	}
	lvl.loading, lvl.gone = true, map[string]bool{}
	s := &Scan{
		level: lvl, resets: lvl.resets, capacity: max(newTenantCost, min(loadChunk, ix.cfg.MaxReady/8, ix.cfg.MaxReady-ix.budget.used)),
		flowCapacity: ix.budget.flowPool().capacity(0, 0), keyCapacity: ix.budget.flowLimit(), nowMS: ix.cfg.NowMS(),
		due: lvl.sq.shard.timers.Snapshot(),
	}
	if w, capacity := lvl.unloaded.begin(s.nowMS), ix.budget.tenantCapacity(lvl); capacity > 0 {
		w.capacity = capacity
		s.walk = w
	}
	// Capacity may have shrunk since a tenant or flow was marked low, so always allow at least one more entry.
	for _, t := range lvl.tenants {
		if w := t.unloaded.begin(s.nowMS); t.low {
			w.capacity = max(1, ix.budget.flowCapacity(lvl, t))
			s.known = append(s.known, visit{walk: w, tenant: t, name: t.name, prefix: lvl.tenantPrefix(t.name)})
		}
	}
	slices.SortFunc(s.known, func(x, y visit) int {
		return cmp.Or(cmp.Compare(x.tenant.flows, y.tenant.flows), cmp.Compare(x.name, y.name))
	})
	for _, one := range lvl.flows {
		one.changed = false
		if one.low {
			capacity := max(1, ix.budget.keyLimit(one)-len(one.items))
			s.refills = append(s.refills, run{prefix: []byte(one.prefix), from: one.from, items: len(one.items), capacity: capacity})
		}
	}
	return s, true
}

// Read runs the three phases. The tenants and flows with the least in memory go first.
func (s *Scan) Read(rows fsm.Reader, mu sync.Locker) error {
	s.rows, s.mu = rows, mu
	s.left, s.reads = s.capacity, 0
	s.findTenants()

	s.left, s.reads = s.capacity, 0
	n := 0
	for ; n < len(s.known) && s.hasCapacity(newTenantCost-1); n++ {
		s.findFlows(&s.known[n])
	}
	s.known = s.known[:n]

	s.left, s.reads = s.capacity, 0
	slices.SortFunc(s.refills, func(a, b run) int { return cmp.Or(cmp.Compare(a.items, b.items), bytes.Compare(a.prefix, b.prefix)) })
	for n = 0; n < len(s.refills) && s.hasCapacity(1); n++ {
		s.refill(&s.refills[n])
	}
	s.refills = s.refills[:n]
	return s.err
}

func (s *Scan) hasCapacity(n int) bool {
	return s.left >= n && s.reads < scanReads && s.err == nil
}

// findTenants seeks from tenant to tenant and visits those that are unloaded.
func (s *Scan) findTenants() {
	end := fsm.PrefixEnd(s.level.prefix)
	for at := s.walk.start; at != nil; {
		first, ok := s.firstRow(at, end)
		if !ok {
			return
		}
		name, prefix := first.Tenant, s.level.tenantPrefix(first.Tenant)
		if len(s.found) == s.walk.capacity || !s.hasCapacity(newTenantCost) {
			s.walk.resume = prefix
			return
		}
		if s.tenantIsUnloaded(name, prefix) && !s.walk.defers(prefix, first.NominalMS) {
			v := visit{walk: walk{start: prefix, capacity: s.flowCapacity, roundMS: s.nowMS}, name: name, prefix: prefix}
			s.left--
			s.findFlows(&v)
			s.found = append(s.found, v)
		}
		s.reads += scanSkips
		at = fsm.PrefixEnd(prefix)
	}
}

// firstRow returns the first ready row in [start, end).
func (s *Scan) firstRow(start, end []byte) (ref fsm.ReadyRef, ok bool) {
	s.due.Scan(s.rows, start, end, func(key, _ []byte, _ *timers.Timer) bool {
		ref, ok = s.decode(key)
		return false
	})
	return ref, ok
}

func (s *Scan) decode(key []byte) (fsm.ReadyRef, bool) {
	ref, err := fsm.DecodeReady(key)
	s.err = cmp.Or(s.err, err)
	return ref, s.err == nil
}

func (s *Scan) tenantIsUnloaded(name string, prefix []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.level.tenants[name] == nil && !s.level.skipIfPaused(name) && s.level.unloaded.mayContain(prefix)
}

// findFlows reads the first keys of each of a tenant's unloaded flows. It skips over the rest of a short flow and seeks
// past a long one.
func (s *Scan) findFlows(v *visit) {
	var flow []byte
	var r *run
	skips, end := 0, fsm.PrefixEnd(v.prefix)
	for at := v.start; at != nil; {
		start := at
		at = nil
		s.due.Scan(s.rows, start, end, func(key, value []byte, t *timers.Timer) bool {
			if flow == nil || !bytes.HasPrefix(key, flow) {
				ref, ok := s.decode(key)
				if !ok {
					return false
				}
				flow, skips = bytes.Clone(key[:flowLen(&ref)]), 0
				if len(v.runs) == v.capacity || !s.hasCapacity(newTenantCost-1) {
					v.resume = flow
					return false
				}
				r = s.beginRun(v, flow, ref.NominalMS)
			}
			s.reads++
			if r != nil && s.take(r, key, value, t) {
				return true
			}
			if skips++; skips == scanSkips {
				at = fsm.PrefixEnd(flow)
			}
			return at == nil
		})
	}
}

// beginRun adds a run for a flow to the visit. It returns nil if the flow is already in memory or is deferred to the
// next rotation.
func (s *Scan) beginRun(v *visit, prefix []byte, nominalMS int64) *run {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.level.flows[string(prefix)] != nil || v.defers(prefix, nominalMS) {
		return nil
	}
	s.left--
	v.runs = append(v.runs, run{prefix: prefix, from: prefix, capacity: s.keyCapacity})
	return &v.runs[len(v.runs)-1]
}

// refill reads more keys of a flow, starting where its keys in memory end. It must not start at the flow's prefix:
// until the storage engine compacts them, deleted rows cost as much to scan as live ones.
func (s *Scan) refill(r *run) {
	s.due.Scan(s.rows, r.from, fsm.PrefixEnd(r.prefix), func(key, value []byte, t *timers.Timer) bool { return s.take(r, key, value, t) })
}

// take adds a key to the run if there is capacity, and reports whether it did.
func (s *Scan) take(r *run, key, value []byte, t *timers.Timer) bool {
	if r.cut = len(r.keys) == r.capacity || s.left == 0; r.cut {
		return false
	}
	s.left--
	it := item{Position: fair.Position{Key: key, NominalMS: nominalOf(key, len(r.prefix))}, timer: t}
	if t != nil {
		it.leaseBytes, it.unblockedMS = int(t.LeaseBytes), t.UnblockedMS()
	} else {
		it.Key, it.leaseBytes, it.unblockedMS = bytes.Clone(key), fsm.RowLeaseBytes(key, value), fsm.RowUnblockedMS(value)
	}
	r.keys = append(r.keys, it)
	return true
}

func nominalOf(key []byte, prefix int) int64 {
	return int64(binary.BigEndian.Uint64(key[prefix:]) ^ 1<<63)
}

// EndScan merges a scan's results into the index.
func (ix *Index) EndScan(s *Scan) {
	lvl := s.level
	missed := lvl.missed
	missed.list = slices.DeleteFunc(missed.list, func(e entry) bool { return lvl.gone[string(e.Key)] })
	lvl.sq.shard.eachPick(lvl, func(t *pick) {
		if !t.isRemoved() { // or the key may be that of a newer timer
			lvl.gone[string(t.Key)] = true
		}
	})
	if !lvl.sq.shard.dropped && !lvl.sq.paused && lvl.resets == s.resets {
		ix.mergeTenants(s, missed.over)
		for i := range s.known {
			if v := &s.known[i]; lvl.tenants[v.name] == v.tenant {
				ix.mergeFlows(lvl, v, missed.over)
			}
		}
		for i := range s.refills {
			if r := &s.refills[i]; lvl.flows[string(r.prefix)] != nil {
				ix.mergeRun(lvl, lvl.flows[string(r.prefix)], r, missed.over)
			}
		}
	}
	lvl.loading, lvl.gone, lvl.missed.list, lvl.missed.over = false, nil, nil, false
	if lvl.sq.shard.dropped {
		return
	}
	for _, e := range missed.list {
		ix.insert(lvl, e)
	}
	lvl.recount()
	ix.scheduleLoad(lvl)
	ix.dropIfEmpty(lvl)
	ix.cfg.WakePlanner()
}

// mergeTenants adds the tenants that the scan found, as far as memory allows.
func (ix *Index) mergeTenants(s *Scan, incomplete bool) {
	lvl := s.level
	if s.walk.start == nil {
		return
	}
	for i := range s.found {
		v := &s.found[i]
		if ix.budget.full() {
			s.walk.resume = v.prefix
			break
		}
		v.tenant = ix.newTenant(lvl, v.name)
		v.tenant.unloaded.add(v.prefix, false)
		ix.mergeFlows(lvl, v, incomplete)
	}
	lvl.unloaded.conclude(s.walk, incomplete)
}

// mergeFlows adds the flows that a visit found, as far as memory allows.
func (ix *Index) mergeFlows(lvl *Level, v *visit, incomplete bool) {
	t := v.tenant
	t.flows++ // pin the tenant, so that a flow whose keys are all gone does not remove it
	for i := range v.runs {
		r := &v.runs[i]
		if ix.cfg.MaxReady-ix.budget.used < newTenantCost-1 {
			v.resume = r.prefix
			break
		}
		f := ix.newFlow(lvl, v.name, string(r.prefix))
		f.more, f.from = true, r.prefix
		ix.mergeRun(lvl, f, r, incomplete)
	}
	t.flows--
	t.unloaded.conclude(v.walk, incomplete)
	ix.updateTenant(lvl, t)
}

// mergeRun adds a run's keys to its flow, as far as memory allows, unless the flow changed during the scan. If the scan
// is incomplete, other keys may belong before or between them, so they are discarded and read again.
func (ix *Index) mergeRun(lvl *Level, f *flow, r *run, incomplete bool) {
	defer ix.updateFlow(lvl, f)
	if incomplete || !f.more || f.changed || !bytes.Equal(f.from, r.from) {
		return
	}
	if capacity := max(0, ix.cfg.MaxReady-ix.budget.used); len(r.keys) > capacity {
		r.keys, r.cut = r.keys[:capacity], true
	}
	had := len(f.items)
	for _, it := range r.keys {
		if !lvl.gone[string(it.Key)] {
			f.items = append(f.items, it)
			lvl.sq.largest = max(lvl.sq.largest, it.leaseBytes)
		}
	}
	ix.countKeys(lvl, len(f.items)-had)
	if !r.cut {
		f.more, f.from = false, nil
	} else if n := len(r.keys); n > 0 {
		f.from = append(bytes.Clone(r.keys[n-1].Key), 0)
	}
}

// recount makes the depth exact if all of the level is in memory.
func (lvl *Level) recount() {
	if sh := lvl.sq.shard; lvl.unloaded.some || len(sh.settings.pausedTenants) > 0 || sh.census != nil {
		return
	}
	for _, t := range lvl.tenants {
		if t.unloaded.some {
			return
		}
	}
	for _, f := range lvl.flows {
		if f.more {
			return
		}
	}
	lvl.depth = int64(lvl.items)
	lvl.sq.shard.eachPick(lvl, func(t *pick) {
		if !t.isRemoved() {
			lvl.depth++
		}
	})
}
