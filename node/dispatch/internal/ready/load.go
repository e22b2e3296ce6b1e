package ready

import "github.com/carillon-scheduler/carillon/fsm"

// Discover returns one ready key of each level.
func Discover(rows fsm.Reader) (found []fsm.ReadyRef, err error) {
	end := []byte{fsm.KindReady + 1}
	for at := []byte{fsm.KindReady}; at != nil; {
		start := at
		at = nil
		rows.Scan(start, end, func(key, _ []byte) bool {
			var ref fsm.ReadyRef
			if ref, err = fsm.DecodeReady(key); err == nil {
				found = append(found, ref)
				at = fsm.PrefixEnd(fsm.ReadyPriorityPrefix(ref.Queue, ref.Priority))
			}
			return false
		})
	}
	return found, err
}

// AddDiscovered creates the levels that Discover found. It returns false if too many executions became ready during the
// scan, which must then be repeated.
func (ix *Index) AddDiscovered(sh *Shard, found []fsm.ReadyRef) bool {
	for i := range found {
		lvl := ix.levelFor(sh, found[i].Queue, found[i].Priority)
		lvl.unloaded.add(lvl.prefix, lvl.loading)
	}
	missed := sh.missed
	if len(found)+len(missed.list) > 0 { // a missed execution may have been removed since
		sh.census = &census{from: []byte{fsm.KindReady}}
	}
	sh.missed.list, sh.missed.over = nil, false
	if missed.over {
		return false
	}
	sh.discovered = true
	for i := range missed.list {
		ix.Add(sh, missed.list[i])
	}
	return true
}

// needsLoad reports whether the level has rows in storage that should be in memory.
func (mb *memoryBudget) needsLoad(lvl *Level) bool {
	return !lvl.sq.shard.dropped && !lvl.sq.paused && !lvl.sq.queue.dormant && (lvl.low > 0 || lvl.unloaded.some && mb.tenantCapacity(lvl) > 0)
}

// scheduleLoad queues the level for the loader if it needs a load.
func (ix *Index) scheduleLoad(lvl *Level) {
	if lvl.unloaded.some && len(lvl.tenants) > len(lvl.offers) && ix.budget.tenantCapacity(lvl) == 0 {
		ix.stall()
	}
	if lvl.queued || lvl.loading || !lvl.sq.shard.discovered || !ix.budget.needsLoad(lvl) {
		return
	}
	lvl.queued = true
	ix.toLoad = append(ix.toLoad, lvl)
	if !ix.budget.full() {
		ix.cfg.WakeLoader()
	}
}

// HasLoads reports whether a level waits for the loader and there is memory for it.
func (ix *Index) HasLoads() bool { return len(ix.toLoad) > 0 && !ix.budget.full() }

// CanLoad reports whether the level needs a load and there is memory for it.
func (ix *Index) CanLoad(lvl *Level) bool { return ix.budget.needsLoad(lvl) && !ix.budget.full() }

// NextLoad dequeues a level to scan, freeing memory if necessary. It returns nil if there is none, or no memory.
func (ix *Index) NextLoad() (lvl *Level) {
	if len(ix.toLoad) > 0 && (!ix.budget.full() || ix.retire()) {
		lvl, ix.toLoad[0] = ix.toLoad[0], nil
		ix.toLoad = ix.toLoad[1:]
	}
	return lvl
}

// Shard returns the id of the level's shard.
func (lvl *Level) Shard() uint32 { return lvl.sq.shard.id }

// HasAllTenants reports whether every tenant with rows is in memory.
func (lvl *Level) HasAllTenants() bool { return !lvl.unloaded.some }

// MayOfferMore reports whether rows are being loaded, or the limits that throttle work have changed.
func (ix *Index) MayOfferMore() bool {
	for lvl := range ix.allLevels {
		if l := &lvl.sq.shard.throttled; lvl.loading || lvl.queued && !ix.budget.full() || l.changed && len(l.queues)+len(l.tenants) > 0 {
			return true
		}
	}
	return false
}
