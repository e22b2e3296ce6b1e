package dispatch

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	"github.com/carillon-scheduler/carillon/node/internal/backlog"
)

// Due returns a view of the due jobs in the shards led here, for the other parts of the node.
func (d *Dispatcher) Due() backlog.Reporter { return dueReporter{d} }

type dueReporter struct{ d *Dispatcher }

func (r dueReporter) eachShard(fn func(*shard)) {
	r.d.mu.Lock()
	defer r.d.mu.Unlock()
	for _, sh := range r.d.shards.led {
		fn(sh)
	}
}

func (r dueReporter) Timers() map[uint32]backlog.Timers {
	byShard := map[uint32]backlog.Timers{}
	r.eachShard(func(sh *shard) { byShard[sh.id] = sh.timers.JobsByKind() })
	return byShard
}

func (r dueReporter) TimersOf(tenant string) (n int64) {
	r.eachShard(func(sh *shard) { n += sh.timers.JobsOf(tenant) })
	return n
}

func (r dueReporter) OldestTimers() map[string]int64 {
	oldest, nowMS := map[string]int64{}, r.d.host.Now()
	r.eachShard(func(sh *shard) {
		skip := func(tenant string) bool {
			return sh.settings.pausedTenants[tenant] || sh.limitsOf(tenantLimit(tenant)) != nil
		}
		for queue, waited := range sh.timers.LongestWaits(r.d.cfg.Clock(), skip) {
			oldest[queue] = min(cmp.Or(oldest[queue], nowMS), nowMS-waited.Milliseconds())
		}
	})
	return oldest
}

func (r dueReporter) Late() (all backlog.Late) {
	nowMS := r.d.host.Now()
	r.eachShard(func(sh *shard) {
		late, now := backlog.Late{}, r.d.cfg.Clock()
		for name, sq := range sh.queues {
			if r.d.demandOf(name, now) == timers.Saturated && sq.mask != 0 && now.Sub(sq.queue.throttledAt) > timing.Overdue {
				late.Add(sq.late(nowMS - timing.Overdue.Milliseconds()))
			}
		}
		sh.timers.AddLate(&late, nowMS, now, timing.Overdue)
		all.Add(late)
	})
	return all
}

// late returns the queue's backlog if it began before sinceMS, without the tenants and keys that are paused or have been throttled since.
// The caller must hold the lock.
func (sq *shardQueue) late(sinceMS int64) backlog.Late {
	sh, late, excluded := sq.shard, backlog.Late{OldestMS: sinceMS}, map[Party]bool{}
	for tenant := range sh.settings.pausedTenants {
		excluded[Party{Tenant: tenant, Queue: sq.queue.name}] = true
	}
	for _, lvl := range sq.levels {
		if lvl == nil {
			continue
		}
		late.Jobs += lvl.depth
		for _, f := range lvl.flows {
			switch t := f.tenant; {
			case t.throttledMS > sinceMS || sh.limits.tenants[t] != nil:
				excluded[Party{Tenant: t.name, Queue: sq.queue.name}] = true
			case f.throttledMS > sinceMS || sh.limits.flows[f] != nil:
				excluded[Party{t.name, sq.queue.name, f.fairnessKey(lvl)}] = true
			case len(f.items) > 0:
				late.OldestMS = min(late.OldestMS, f.items[0].dueMS())
			}
		}
	}
	for p := range excluded {
		late.Jobs -= sh.waiting.of[p] + sh.waiting.byQueue.of[p] // only one of them has it
	}
	if late.Jobs <= 0 || late.OldestMS == sinceMS {
		return backlog.Late{}
	}
	return late
}
