package dispatch

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

const (
	// scanReads bounds the rows that each phase of a scan reads. scanSkips is the number of rows that it skips before
	// it seeks instead, which is about the cost of one seek.
	scanReads = 8192
	scanSkips = 16
)

// levelScan is one incremental load of a level. It has three phases: it finds unloaded tenants, finds unloaded flows of
// the tenants in memory, and refills the flows that are running low. Each phase resumes where the last scan stopped and
// reads as much as fits.
//
// beginScan prepares it under the lock, read runs mostly without the lock, and endScan merges the results under the
// lock.
type levelScan struct {
	// mu is the dispatcher's lock, which guards level.
	mu    *sync.Mutex
	level *priorityLevel
	// The scan merges the stored ready rows with the due set.
	rows Rows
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

// loadLevel runs one scan of a level.
func (ld *loader) loadLevel(lvl *priorityLevel) error {
	s, ok := ld.beginScan(lvl)
	if !ok {
		return nil
	}
	s.rows = ld.host.Rows(lvl.sq.shard.id)
	s.rows.Together(s.read)
	if s.err == nil {
		s.err = s.rows.Err()
	}
	if s.err != nil {
		return fmt.Errorf("load ready executions of shard %d: %w", lvl.sq.shard.id, s.err)
	}
	ld.endScan(s)
	return nil
}

func (ld *loader) beginScan(lvl *priorityLevel) (*levelScan, bool) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	lvl.queued = false
	if ld.budget.crowded() {
		ld.ready.trimFlows()
	}
	if !ld.budget.needsLoad(lvl) {
		ld.ready.scheduleLoad(lvl)
		ld.ready.dropIfEmpty(lvl)
		return nil, false
	}
	lvl.loading, lvl.gone = true, map[string]bool{}
	s := &levelScan{
		mu: ld.mu, level: lvl, resets: lvl.resets, capacity: max(newTenantCost, min(loadChunk, ld.cfg.MaxReady/8, ld.cfg.MaxReady-ld.budget.used)),
		flowCapacity: ld.budget.flowPool().capacity(0, 0), keyCapacity: ld.budget.flowLimit(), nowMS: ld.host.Now(),
		due: lvl.sq.shard.timers.Snapshot(),
	}
	if w, capacity := lvl.unloaded.begin(s.nowMS), ld.budget.tenantCapacity(lvl); capacity > 0 {
		w.capacity = capacity
		s.walk = w
	}
	// Capacity may have shrunk since a tenant or flow was marked low, so always allow at least one more entry.
	for _, t := range lvl.tenants {
		if w := t.unloaded.begin(s.nowMS); t.low {
			w.capacity = max(1, ld.budget.flowCapacity(lvl, t))
			s.known = append(s.known, visit{walk: w, tenant: t, name: t.name, prefix: lvl.tenantPrefix(t.name)})
		}
	}
	slices.SortFunc(s.known, func(x, y visit) int {
		return cmp.Or(cmp.Compare(x.tenant.flows, y.tenant.flows), cmp.Compare(x.name, y.name))
	})
	for _, one := range lvl.flows {
		one.changed = false
		if one.low {
			capacity := max(1, ld.budget.keyLimit(one)-len(one.items))
			s.refills = append(s.refills, run{prefix: []byte(one.prefix), from: one.from, items: len(one.items), capacity: capacity})
		}
	}
	return s, true
}

// read runs the three phases. The tenants and flows with the least in memory go first.
func (s *levelScan) read() {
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
}

func (s *levelScan) hasCapacity(n int) bool {
	return s.left >= n && s.reads < scanReads && s.err == nil
}

// findTenants seeks from tenant to tenant and visits those that are unloaded.
func (s *levelScan) findTenants() {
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
func (s *levelScan) firstRow(start, end []byte) (ref fsm.ReadyRef, ok bool) {
	s.due.Scan(s.rows, start, end, func(key, _ []byte, _ *timers.Timer) bool {
		ref, ok = s.decode(key)
		return false
	})
	return ref, ok
}

func (s *levelScan) decode(key []byte) (fsm.ReadyRef, bool) {
	ref, err := fsm.DecodeReady(key)
	s.err = cmp.Or(s.err, err)
	return ref, s.err == nil
}

func (s *levelScan) tenantIsUnloaded(name string, prefix []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.level.tenants[name] == nil && !s.level.tenantPaused(name) && s.level.unloaded.mayContain(prefix)
}

// findFlows reads the first keys of each of a tenant's unloaded flows. It skips over the rest of a short flow and seeks
// past a long one.
func (s *levelScan) findFlows(v *visit) {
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
func (s *levelScan) beginRun(v *visit, prefix []byte, nominalMS int64) *run {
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
func (s *levelScan) refill(r *run) {
	s.due.Scan(s.rows, r.from, fsm.PrefixEnd(r.prefix), func(key, value []byte, t *timers.Timer) bool { return s.take(r, key, value, t) })
}

// take adds a key to the run if there is capacity, and reports whether it did.
func (s *levelScan) take(r *run, key, value []byte, t *timers.Timer) bool {
	if r.cut = len(r.keys) == r.capacity || s.left == 0; r.cut {
		return false
	}
	s.left--
	if t != nil {
		r.keys = append(r.keys, item{key, nominalOf(key, len(r.prefix)), int(t.LeaseBytes), t.UnblockedMS(), t})
		return true
	}
	r.keys = append(r.keys, item{bytes.Clone(key), nominalOf(key, len(r.prefix)), fsm.RowLeaseBytes(key, value), fsm.RowUnblockedMS(value), nil})
	return true
}

func nominalOf(key []byte, prefix int) int64 {
	return int64(binary.BigEndian.Uint64(key[prefix:]) ^ 1<<63)
}

// endScan merges a scan's results into the index.
func (ld *loader) endScan(s *levelScan) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	lvl := s.level
	missed := lvl.missed
	missed.list = slices.DeleteFunc(missed.list, func(e entry) bool { return lvl.gone[string(e.key)] })
	lvl.sq.shard.round.each(lvl, func(t *taken) {
		if !t.isRemoved() { // or the key may be that of a newer timer
			lvl.gone[string(t.key)] = true
		}
	})
	if !lvl.sq.shard.dropped && !lvl.sq.paused && lvl.resets == s.resets {
		ld.mergeTenants(s, missed.over)
		for i := range s.known {
			if v := &s.known[i]; lvl.tenants[v.name] == v.tenant {
				ld.mergeFlows(lvl, v, missed.over)
			}
		}
		for i := range s.refills {
			if r := &s.refills[i]; lvl.flows[string(r.prefix)] != nil {
				ld.mergeRun(lvl, lvl.flows[string(r.prefix)], r, missed.over)
			}
		}
	}
	lvl.loading, lvl.gone, lvl.missed = false, nil, missedEntries{}
	if lvl.sq.shard.dropped {
		return
	}
	for _, e := range missed.list {
		ld.ready.insert(lvl, e)
	}
	lvl.recount()
	ld.ready.scheduleLoad(lvl)
	ld.ready.dropIfEmpty(lvl)
	signal(ld.wakePlanner)
}

// mergeTenants adds the tenants that the scan found, as far as memory allows. The caller must hold the lock.
func (ld *loader) mergeTenants(s *levelScan, incomplete bool) {
	lvl := s.level
	if s.walk.start == nil {
		return
	}
	for i := range s.found {
		v := &s.found[i]
		if ld.budget.full() {
			s.walk.resume = v.prefix
			break
		}
		v.tenant = ld.ready.newTenant(lvl, v.name)
		v.tenant.unloaded.add(v.prefix, false)
		ld.mergeFlows(lvl, v, incomplete)
	}
	lvl.unloaded.conclude(s.walk, incomplete)
}

// mergeFlows adds the flows that a visit found, as far as memory allows. The caller must hold the lock.
func (ld *loader) mergeFlows(lvl *priorityLevel, v *visit, incomplete bool) {
	t := v.tenant
	t.flows++ // pin the tenant, so that a flow whose keys are all gone does not remove it
	for i := range v.runs {
		r := &v.runs[i]
		if ld.cfg.MaxReady-ld.budget.used < newTenantCost-1 {
			v.resume = r.prefix
			break
		}
		f := ld.ready.newFlow(lvl, v.name, string(r.prefix))
		f.more, f.from = true, r.prefix
		ld.mergeRun(lvl, f, r, incomplete)
	}
	t.flows--
	t.unloaded.conclude(v.walk, incomplete)
	ld.ready.updateTenant(lvl, t)
}

// mergeRun adds a run's keys to its flow, as far as memory allows, unless the flow changed during the scan. If the scan
// is incomplete, other keys may belong before or between them, so they are discarded and read again. The caller must hold the lock.
func (ld *loader) mergeRun(lvl *priorityLevel, f *flow, r *run, incomplete bool) {
	defer ld.ready.updateFlow(lvl, f)
	if incomplete || !f.more || f.changed || !bytes.Equal(f.from, r.from) {
		return
	}
	if capacity := max(0, ld.cfg.MaxReady-ld.budget.used); len(r.keys) > capacity {
		r.keys, r.cut = r.keys[:capacity], true
	}
	had := len(f.items)
	for _, it := range r.keys {
		if !lvl.gone[string(it.key)] {
			f.items = append(f.items, it)
			lvl.sq.largest = max(lvl.sq.largest, it.leaseBytes)
		}
	}
	ld.ready.countKeys(lvl, len(f.items)-had)
	if !r.cut {
		f.more, f.from = false, nil
	} else if n := len(r.keys); n > 0 {
		f.from = append(bytes.Clone(r.keys[n-1].key), 0)
	}
}

// recount makes the depth exact if all of the level is in memory. The caller must hold the lock.
func (lvl *priorityLevel) recount() {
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
	lvl.sq.shard.round.each(lvl, func(t *taken) {
		if !t.isRemoved() {
			lvl.depth++
		}
	})
}

// needsLoad reports whether the level has rows in storage that should be in memory. The caller must hold the lock.
func (mb *memoryBudget) needsLoad(lvl *priorityLevel) bool {
	return !lvl.sq.shard.dropped && !lvl.sq.paused && !lvl.sq.queue.dormant && (lvl.low > 0 || lvl.unloaded.some && mb.tenantCapacity(lvl) > 0)
}

// scheduleLoad queues the level for the loader if it needs a load. The caller must hold the lock.
func (ix *readyIndex) scheduleLoad(lvl *priorityLevel) {
	if lvl.unloaded.some && len(lvl.tenants) > len(lvl.offers) && ix.budget.tenantCapacity(lvl) == 0 {
		ix.stall()
	}
	if lvl.queued || lvl.loading || !lvl.sq.shard.discovered || !ix.budget.needsLoad(lvl) {
		return
	}
	lvl.queued = true
	ix.toLoad = append(ix.toLoad, lvl)
	if !ix.budget.full() {
		signal(ix.wakeLoader)
	}
}

// setSettings applies a shard's settings: paused queues and tenants leave memory, and resumed ones are reloaded. Shares
// and weights are node-wide. Every shard receives the same values, so those loaded last are used. The caller must hold the lock.
func (ix *readyIndex) setSettings(sh *shard, loaded settings) {
	before := sh.settings
	sh.settings = loaded
	ix.fair.setWeights(ix.queues.byName, loaded.shares, loaded.weights)
	tenants := !maps.Equal(before.pausedTenants, loaded.pausedTenants)
	if tenants || !maps.Equal(before.pausedQueues, loaded.pausedQueues) || !maps.Equal(before.ruleTenants, loaded.ruleTenants) {
		sh.firePaused()
	}
	for _, sq := range sh.inOrder() {
		name := sq.queue.name
		queue := loaded.pausedQueues[name] != sq.paused
		sq.paused = loaded.pausedQueues[name]
		if !tenants && !queue {
			continue
		}
		for _, lvl := range sq.levels {
			if lvl != nil {
				ix.resetLevel(lvl)
			}
		}
	}
}

// resetLevel evicts the whole level and schedules it to be reloaded. The caller must hold the lock.
func (ix *readyIndex) resetLevel(lvl *priorityLevel) {
	ix.clearLevel(lvl)
	if !ix.cfg.Faults.ReadyKeysLost {
		lvl.unloaded.add(lvl.prefix, lvl.loading)
	}
	lvl.resets++
	ix.setMask(lvl.sq, lvl.sq.has&^(1<<lvl.rank))
	ix.scheduleLoad(lvl)
}

// removeQueue removes a shardQueue from the index. The caller must hold the lock.
func (ix *readyIndex) removeQueue(sq *shardQueue) {
	for _, lvl := range sq.levels {
		if lvl != nil {
			ix.clearLevel(lvl)
			ix.budget.levels--
		}
	}
	ix.setMask(sq, 0)
	delete(sq.shard.limits.queues, sq)
	ix.queues.unref(sq.queue, 1)
}
