package timers

import (
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/backlog"
)

// JobsByKind counts the due jobs that are stored as timers.
func (ix *Index) JobsByKind() backlog.Timers { return ix.due.byKind }

// JobsOf returns how many of them belong to a tenant.
func (ix *Index) JobsOf(tenant string) int64 {
	if count := ix.flows.tenants[tenant]; count != nil {
		return count.jobs
	}
	return 0
}

// AddLate adds the timers that wait for the leader to the shard's other late jobs, if Lag exceeds limit.
func (ix *Index) AddLate(late *backlog.Late, nowMS int64, now time.Time, limit time.Duration) {
	lag := ix.Lag(nowMS, now)
	if lag <= limit {
		return
	}
	late.Add(backlog.Late{OldestMS: nowMS - lag.Milliseconds(), IsPartial: ix.frontierMS <= nowMS})
	if s := ix.due.urgent.first; s != 0 { // the other jobs may include these
		late.Add(backlog.Late{Jobs: max(0, int64(ix.due.urgent.len)-late.Jobs), OldestMS: ix.table.at(s).atMS})
	}
	if s := ix.arrived.first; s != 0 {
		late.Add(backlog.Late{Jobs: int64(ix.arrived.len), OldestMS: ix.table.at(s).atMS})
	}
}

// LongestWaits returns, by queue, how long the first job has waited for a worker. It passes over a bounded number of jobs of the tenants
// to skip.
func (ix *Index) LongestWaits(now time.Time, skip func(tenant string) bool) map[string]time.Duration {
	const maxSkipped = 256
	waits := map[string]time.Duration{}
	for _, q := range ix.due.queues {
		for s, n := q.first, 0; s != 0 && n < maxSkipped; s, n = ix.table.at(s).next, n+1 {
			if t := ix.table.at(s); !skip(ix.flows.byID[t.flow].Tenant) {
				waits[q.name] = now.Sub(ix.began) - t.noticed
				break
			}
		}
	}
	return waits
}
