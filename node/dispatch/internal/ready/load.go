package ready

import (
	"bytes"
	"slices"
)

// missedLimit bounds the number of newly ready executions that are buffered during a load. Tests lower it.
var missedLimit = 8192

// missed buffers up to missedLimit changes that happened during a load.
type missed[T any] struct {
	list []T
	// over means that the buffer overflowed, so the load cannot be assumed to be complete.
	over bool
}

func (m *missed[T]) add(v T) {
	if len(m.list) == missedLimit {
		m.over = true
		return
	}
	m.list = append(m.list, v)
}

// Load is one scan of a level, and what has changed in the level since it began. Loader.Begin prepares it, the caller runs Scan without
// the lock, and Loader.End merges the results.
type Load struct {
	Scan levelScan

	level *Level
	// known has the tenants of Scan.Known, by name.
	known map[string]*tenantFlows
	// missedRows holds the keys that were skipped or evicted, and missedFlows the prefixes of the flows whose timers were skipped.
	missedRows  missed[entry]
	missedFlows missed[string]
	// gone holds the keys that were removed, so that the load does not add them back.
	gone map[string]bool
	// isObsolete means that the level has been reset, so the results are discarded.
	isObsolete bool
}

// noteSkipped buffers a key that is not kept in memory, because the scan may already have passed it. Like the other note methods, it
// does nothing if l is nil.
func (l *Load) noteSkipped(e entry) {
	if l != nil {
		delete(l.gone, string(e.Key))
		l.missedRows.add(e)
	}
}

// noteSkippedFlow is noteSkipped for a flow with due timers.
func (l *Load) noteSkippedFlow(prefix string) {
	if l != nil {
		l.missedFlows.add(prefix)
	}
}

// noteRemoved records that a key's row has been deleted.
func (l *Load) noteRemoved(key []byte) {
	if l != nil {
		l.gone[string(key)] = true
	}
}

func (l *Load) isIncomplete() bool { return l.missedRows.over || l.missedFlows.over }

// Begin starts a load of the level. It returns nil if the level needs none.
func (ld *Loader) Begin(lvl *Level) *Load {
	budget := ld.budget
	lvl.queued = false
	if budget.crowded() {
		ld.trimFlows()
	}
	if !ld.needsLoad(lvl) {
		ld.schedule(lvl)
		lvl.dropIfEmpty()
		return nil
	}
	l := &Load{level: lvl, known: map[string]*tenantFlows{}, gone: map[string]bool{}, Scan: levelScan{
		Prefix: lvl.prefix, NowMS: ld.cfg.NowMS(), PausedTenants: lvl.sq.shard.settings.pausedTenants,
		Capacity:     max(tenantCost, min(loadChunk, budget.size/8, budget.size-budget.used)),
		FlowCapacity: budget.flowPool().capacity(0, 0), KeyCapacity: budget.flowLimit(),
	}}
	lvl.load = l
	l.planWalks(budget)
	// Capacity may have shrunk since a flow was marked low, so always allow at least one more key.
	for f := range lvl.lowFlows {
		f.changed = false
		run := RunScan{Prefix: f.prefix, From: f.from, Loaded: len(f.rows), Capacity: max(1, budget.keyLimit(f)-len(f.rows))}
		l.Scan.Refills = append(l.Scan.Refills, run)
	}
	return l
}

// planWalks asks the scan for the tenants and flows that are not in memory, if there are any and there is room for them.
func (l *Load) planWalks(budget *memoryBudget) {
	lvl, s := l.level, &l.Scan
	if capacity := budget.tenantCapacity(lvl); lvl.unloaded.some && capacity > 0 {
		s.Tenants = lvl.unloaded.begin(s.NowMS, capacity)
	} else if len(lvl.lowTenants) == 0 {
		return
	}
	s.Due, s.InMemory = lvl.sq.shard.timers.Snapshot(), map[string]bool{}
	if s.Tenants.Start != "" {
		firstName := s.Tenants.Start[len(lvl.prefix):]
		for name := range lvl.tenants {
			if name+"\x00" >= firstName {
				s.InMemory[lvl.tenantPrefix(name)] = true
			}
		}
	}
	if len(lvl.lowTenants) == 0 {
		return
	}
	starts := map[*tenantFlows]string{}
	for t := range lvl.lowTenants {
		w := t.unloaded.begin(s.NowMS, max(1, budget.flowCapacity(lvl, t))) // it may have shrunk since the tenant was marked low
		l.known[t.name], starts[t] = t, w.Start
		s.Known = append(s.Known, scanVisit{rowWalk: w, Tenant: t.name, Prefix: lvl.tenantPrefix(t.name), Loaded: t.flows})
	}
	for prefix, f := range lvl.flows {
		if f.tenant.low && prefix >= starts[f.tenant] {
			s.InMemory[prefix] = true
		}
	}
}

// End merges a load's results into the index.
func (ld *Loader) End(l *Load) {
	lvl, sh := l.level, l.level.sq.shard
	missedRows := slices.DeleteFunc(l.missedRows.list, func(e entry) bool { return l.gone[string(e.Key)] })
	l.missedRows.list = nil
	sh.eachPick(lvl, func(p *pick) {
		if !p.isTimer() {
			l.gone[string(p.Key)] = true
		}
	})
	if !sh.dropped && !lvl.sq.paused && !l.isObsolete {
		l.merge()
	}
	lvl.load = nil
	if sh.dropped {
		return
	}
	for _, e := range missedRows {
		lvl.insert(e)
	}
	for _, prefix := range l.missedFlows.list {
		if due := sh.timers.Flow(prefix); due != nil {
			lvl.updateDue(due)
		}
	}
	lvl.recount()
	ld.schedule(lvl)
	lvl.dropIfEmpty()
	ld.cfg.WakePlanner()
}

func (l *Load) merge() {
	lvl, s, incomplete := l.level, &l.Scan, l.isIncomplete()
	lvl.hasPausedRows = lvl.hasPausedRows || s.FoundPaused
	if s.Tenants.Start != "" {
		l.mergeTenants(incomplete)
	}
	for i := range s.Known {
		if v := &s.Known[i]; lvl.tenants[v.Tenant] == l.known[v.Tenant] {
			l.mergeFlows(l.known[v.Tenant], v, incomplete)
		}
	}
	for i := range s.Refills {
		if f := lvl.flows[s.Refills[i].Prefix]; f != nil {
			l.mergeRun(f, &s.Refills[i], incomplete)
		}
	}
}

// mergeTenants adds the tenants that the scan found, as far as memory allows.
func (l *Load) mergeTenants(incomplete bool) {
	lvl, s := l.level, &l.Scan
	for i := range s.Found {
		v := &s.Found[i]
		if lvl.ix.budget.full() {
			s.Tenants.Resume = v.Prefix
			break
		}
		t := lvl.newTenant(v.Tenant)
		t.unloaded.add(v.Prefix, false)
		l.mergeFlows(t, v, incomplete)
	}
	lvl.unloaded.conclude(&s.Tenants, incomplete)
}

// mergeFlows adds the flows that a visit found, as far as memory allows.
func (l *Load) mergeFlows(t *tenantFlows, v *scanVisit, incomplete bool) {
	lvl := l.level
	t.flows++ // pin the tenant, so that a flow whose keys are all gone does not remove it
	for i := range v.Runs {
		run := &v.Runs[i]
		if lvl.ix.budget.free() < flowCost {
			v.Resume = run.Prefix
			break
		}
		f := lvl.newFlow(v.Tenant, run.Prefix)
		f.more, f.from = true, run.From
		l.mergeRun(f, run, incomplete)
	}
	t.flows--
	t.unloaded.conclude(&v.rowWalk, incomplete)
	lvl.updateTenant(t)
}

// mergeRun adds a run's keys to its flow, as far as memory allows, unless the flow changed during the scan. If the scan
// is incomplete, other keys may belong before or between them, so they are discarded and read again.
func (l *Load) mergeRun(f *flow, run *RunScan, incomplete bool) {
	lvl := l.level
	defer lvl.updateFlow(f)
	if incomplete || !f.more || f.changed || !bytes.Equal(f.from, run.From) {
		return
	}
	if free := lvl.ix.budget.free(); len(run.Rows) > free {
		run.Rows, run.Next = run.Rows[:free], run.Rows[free].Key
	}
	had := len(f.rows)
	f.rows = slices.Grow(f.rows, len(run.Rows))
	for _, row := range run.Rows {
		if !l.gone[string(row.Key)] {
			f.rows = append(f.rows, row)
			lvl.sq.largest = max(lvl.sq.largest, row.LeaseBytes)
		}
	}
	lvl.countRows(len(f.rows) - had)
	f.more, f.from = run.Next != nil, run.Next
}

// recount makes the depth exact if all of the level is in memory.
func (lvl *Level) recount() {
	sh := lvl.sq.shard
	if lvl.unloaded.some || len(sh.settings.pausedTenants) > 0 || sh.census != nil || len(lvl.lowFlows)+len(lvl.lowTenants) > 0 {
		return
	}
	for _, f := range lvl.flows {
		if f.more || f.tenant.unloaded.some {
			return
		}
	}
	lvl.depth = int64(lvl.rows + lvl.dueJobs)
	sh.eachPick(lvl, func(p *pick) {
		if !p.isTimer() {
			lvl.depth++
		}
	})
}
