package dispatch

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

// Counters holds the dispatcher's cumulative counters.
type Counters struct {
	// Plans counts plans, and Rounds the rounds that they opened.
	Plans, Rounds uint64
	// TimerRowsRead counts the timer rows read by takeovers and later loads.
	TimerRowsRead uint64
	// Fired counts fired timers, LeasesGranted the leases granted to polls, and PassedOver the picks that the state
	// machine skipped.
	Fired, LeasesGranted, PassedOver uint64
	// LeasesReleased counts the undelivered leases that were released.
	LeasesReleased uint64
	// Congested counts the times that a saturated node postponed making a shard's due jobs ready.
	Congested uint64
}

// QueueStats describes the backlog of a queue across the shards led here.
type QueueStats struct {
	// Ready is the number of ready executions and due jobs. After a takeover with a deep backlog it may be too low, until the whole
	// backlog fits in memory.
	Ready int64
	// OldestNominalMS is the due time, jitter included, of the oldest ready execution in memory, or 0 if there is none. A workflow step, or a
	// job that has waited in a sequence, counts from when it became ready.
	OldestNominalMS int64
	// Due is the number of those that wait for a worker as timers.
	Due int
	// Polls is the number of polls waiting for the queue.
	Polls int
}

// Stats is a snapshot of the dispatcher's state.
type Stats struct {
	Counters
	Queues map[string]QueueStats
	// Shards is the number of shards led here.
	Shards int
	// Timers is the number of timers in memory that are not due yet. ReadyInMemory is the number of keys of ready rows, flows and tenants in memory.
	Timers, ReadyInMemory int
	// PollsWaiting is the number of waiting polls, and Leases the number of active leases.
	PollsWaiting, Leases int
}

// Stats returns a snapshot of the current state. Its cost depends on the number of queues, flows and polls in memory,
// not on the size of the backlog.
func (d *Dispatcher) Stats() Stats {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := Stats{Counters: d.counts, Queues: map[string]QueueStats{}, Shards: len(d.shards.led), PollsWaiting: d.polls.Len()}
	s.ReadyInMemory, s.PassedOver = d.ready.Stats()
	s.TimerRowsRead, s.LeasesGranted = d.loader.timerRowsRead, d.polls.Granted
	for _, sh := range d.shards.led {
		s.Timers += sh.timers.Scheduled()
		s.Leases += sh.leases.Len()
		sh.index.EachQueue(func(name string, depth, oldestMS int64) {
			qs := s.Queues[name]
			qs.Ready, qs.OldestNominalMS = qs.Ready+depth, earliest(qs.OldestNominalMS, oldestMS)
			s.Queues[name] = qs
		})
		for b := range sh.timers.Backlogs(d.cfg.Clock()) {
			qs := s.Queues[b.Queue]
			qs.Due += b.Jobs
			s.Queues[b.Queue] = qs
		}
	}
	for p := range d.polls.All() {
		for _, name := range p.Request.Queues {
			qs := s.Queues[name]
			qs.Polls++
			s.Queues[name] = qs
		}
	}
	return s
}

// Deferred returns, by shard, how many due jobs wait for a worker as timers instead of ready executions.
func (d *Dispatcher) Deferred() map[uint32]int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	byShard := map[uint32]int64{}
	for _, sh := range d.shards.led {
		if n := sh.timers.Jobs(); n > 0 {
			byShard[sh.id] = int64(n)
		}
	}
	return byShard
}

// OldestWaiting returns, by shard, the earliest QueueStats.OldestNominalMS; shards without one are left out.
func (d *Dispatcher) OldestWaiting() map[uint32]int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	oldest := map[uint32]int64{}
	for _, sh := range d.shards.led {
		sh.index.EachQueue(func(_ string, _, ms int64) {
			if ms != 0 {
				oldest[sh.id] = earliest(oldest[sh.id], ms)
			}
		})
	}
	return oldest
}

// earliest returns the earlier of two times, where 0 means none.
func earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// Overrun reports whether a congested queue has an unthrottled backlog, either ready or overdue. It also returns
// the total number of leases granted.
func (d *Dispatcher) Overrun() (overrun bool, leases uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now, due, isOverdue := d.cfg.Clock(), map[string]int{}, map[string]bool{}
	for _, sh := range d.shards.led {
		for b := range sh.timers.Backlogs(now) {
			due[b.Queue] += b.Jobs
			isOverdue[b.Queue] = isOverdue[b.Queue] || b.Waited > timing.Overdue
		}
	}
	d.polls.EachCongested(now, func(name string, available int) {
		overrun = overrun || isOverdue[name] || available-due[name] > overrunDepth
	})
	return overrun, d.polls.Granted
}

// Load describes the activity of a Party. Started counts the leases granted in the last minute, including the current
// ten-second period. Ready counts the executions that are waiting for a worker. Both may be too low when there are many
// parties.
type Load struct{ Started, Ready int64 }

// Loads returns the load of each tenant and fairness key in the shards led here, and the total. It holds the lock only
// while it copies one tally at a time.
func (d *Dispatcher) Loads() (loads map[fair.Party]Load, all Load) {
	loads = map[fair.Party]Load{}
	for i := range len(d.polls.Starts) {
		d.mu.Lock()
		started := d.polls.Starts.Period(i, d.cfg.Clock())
		d.mu.Unlock()
		all.Started += started.All
		for p, n := range started.Of {
			loads[p] = Load{Started: loads[p].Started + n}
		}
	}
	d.eachBacklog(func(b *ready.Backlog) *ready.Tally { return &b.ByKey }, func(_ uint32, waiting ready.Tally, _ bool) {
		all.Ready += waiting.All
		for p, n := range waiting.Of {
			loads[p] = Load{loads[p].Started, loads[p].Ready + n}
		}
	})
	return loads, all
}

// ShardBacklog is the part of a shard's backlog that the dispatcher can attribute to tenants and queues.
type ShardBacklog struct {
	Ready int64
	// Exact means that Ready is the whole backlog. It is not if the shard had a deep backlog when it was taken over, or has too
	// many combinations of tenant and queue.
	Exact bool
}

// Backlogs returns the number of ready executions of each tenant in each queue, in the shards led here, and their sum in each
// shard. It holds the lock only while it copies one tally at a time.
func (d *Dispatcher) Backlogs() (byParty map[fair.Party]int64, shards map[uint32]ShardBacklog) {
	byParty, shards = map[fair.Party]int64{}, map[uint32]ShardBacklog{}
	d.eachBacklog(func(b *ready.Backlog) *ready.Tally { return &b.ByQueue }, func(id uint32, backlog ready.Tally, isCounted bool) {
		var sum int64
		for p, n := range backlog.Of {
			byParty[p] += n
			sum += n
		}
		shards[id] = ShardBacklog{Ready: sum, Exact: isCounted && sum == backlog.All}
	})
	return byParty, shards
}

// eachBacklog calls fn, without the lock, with a copy of one of each shard's tallies.
func (d *Dispatcher) eachBacklog(choose func(*ready.Backlog) *ready.Tally, fn func(shard uint32, t ready.Tally, isCounted bool)) {
	d.mu.Lock()
	led := slices.Clone(d.shards.led)
	d.mu.Unlock()
	for _, sh := range led {
		d.mu.Lock()
		backlog, isCounted := sh.index.Backlog()
		copied, isDropped := choose(backlog).Clone(), sh.dropped
		d.mu.Unlock()
		if !isDropped {
			fn(sh.id, copied, isCounted)
		}
	}
}
