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
		for queue, waited := range sh.timers.LongestWaits(r.d.cfg.Clock(), sh.index.IsRestricted) {
			oldest[queue] = min(cmp.Or(oldest[queue], nowMS), nowMS-waited.Milliseconds())
		}
	})
	return oldest
}

func (r dueReporter) Late() (all backlog.Late) {
	nowMS := r.d.host.Now()
	r.eachShard(func(sh *shard) {
		now := r.d.cfg.Clock()
		late := sh.index.Late(nowMS, now, func(queue string) bool { return r.d.demandOf(queue, now) == timers.Saturated })
		sh.timers.AddLate(&late, nowMS, now, timing.Overdue)
		all.Add(late)
	})
	return all
}
