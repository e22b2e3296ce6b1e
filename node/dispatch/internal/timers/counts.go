package timers

import (
	"bytes"
	"maps"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/backlog"
)

// idleTenants is how many tenants without due jobs may keep their counters, which saves an allocation for most jobs.
const idleTenants = 256

// counts counts the stored timers of a due set that a claim can pick.
type counts struct {
	byKind   backlog.Timers
	byTenant map[string]*int64
	// idle is the number of counters that are zero.
	idle int
}

// add adds 1 or -1 for a timer that has a ReadyKey.
func (c *counts) add(t *Timer, n int64) {
	switch {
	case t.Key[0] == fsm.KindJob: // not stored yet
		return
	case t.Kind() == fsm.TimerOneShot:
		c.byKind.OneShots += n
	case t.Kind() == fsm.TimerRetry:
		c.byKind.Retries += n
	default:
		c.byKind.Recurring += n
	}
	count := c.byTenant[string(t.tenant())]
	if count == nil {
		count = new(int64)
		c.byTenant[string(t.tenant())] = count
	} else if *count == 0 {
		c.idle--
	}
	if *count += n; *count == 0 {
		c.idle++
	}
	if c.idle > max(idleTenants, len(c.byTenant)/2) {
		maps.DeleteFunc(c.byTenant, func(_ string, count *int64) bool { return *count == 0 })
		c.idle = 0
	}
}

func (t *Timer) tenant() []byte {
	rest := t.ReadyKey[1+len(t.queue())+2:] // after the queue's terminator and the priority
	return rest[:bytes.IndexByte(rest, 0)]
}

// JobsByKind counts the due jobs that are stored as timers.
func (ix *Index) JobsByKind() backlog.Timers { return ix.due.counts.byKind }

// JobsOf returns how many of them belong to a tenant.
func (ix *Index) JobsOf(tenant string) int64 {
	if count := ix.due.counts.byTenant[tenant]; count != nil {
		return *count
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
	if t := ix.due.urgent.first; t != nil { // the other jobs may include these
		late.Add(backlog.Late{Jobs: max(0, int64(ix.due.urgent.len)-late.Jobs), OldestMS: t.AtMS})
	}
	if t := ix.arrived.first; t != nil {
		late.Add(backlog.Late{Jobs: int64(ix.arrived.len), OldestMS: t.AtMS})
	}
}

// LongestWaits returns, by queue, how long the first job has waited for a worker. It passes over a bounded number of jobs of the tenants
// to skip.
func (ix *Index) LongestWaits(now time.Time, skip func(tenant string) bool) map[string]time.Duration {
	const maxSkipped = 256
	waits := map[string]time.Duration{}
	for _, q := range ix.due.queues {
		for t, n := q.first, 0; t != nil && n < maxSkipped; t, n = t.next, n+1 {
			if !skip(string(t.tenant())) {
				waits[q.name] = now.Sub(ix.began) - t.noticed
				break
			}
		}
	}
	return waits
}
