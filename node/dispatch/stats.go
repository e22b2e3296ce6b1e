package dispatch

import "cmp"

// Counters holds the dispatcher's cumulative counters.
type Counters struct {
	// Plans counts plans, Rounds the rounds that they opened, and Refused the proposals that failed or were rejected.
	Plans, Rounds, Refused uint64
	// TimerRowsRead counts the timer rows read by takeovers and later loads.
	TimerRowsRead uint64
	// Fired counts fired timers, LeasesGranted the leases granted to polls, and PassedOver the picks that the state
	// machine skipped.
	Fired, LeasesGranted, PassedOver uint64
	// LeasesReleased counts the undelivered leases that were released, and ReleasesDropped those that were left to
	// expire.
	LeasesReleased, ReleasesDropped uint64
	// Congested counts the times that a saturated node postponed making a shard's due jobs ready.
	Congested uint64
	// Deferrals and Bypassed are always 0.
	Deferrals uint64
	Bypassed  uint64
	// Hints counts the queue names sent to other nodes in hints.
	Hints uint64
}

// QueueStats describes the backlog of a queue across the shards led here.
type QueueStats struct {
	// Ready is the number of ready executions and due jobs. After a takeover with a deep backlog it may be too low, until the whole
	// backlog fits in memory.
	Ready int64
	// OldestNominalMS is the nominal time of the oldest ready execution in memory, or 0 if there is none. A workflow step, or a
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
	// Shards is the number of shards led here, and ShardsReady the number of those that are loaded.
	Shards, ShardsReady int
	// Timers is the number of timers in memory that are not due yet. ReadyInMemory is the number of ready keys, flows and tenants in memory.
	Timers, ReadyInMemory int
	// PollsWaiting is the number of waiting polls, and Leases the number of active leases.
	PollsWaiting, Leases int
}

// Stats returns a snapshot of the current state. Its cost depends on the number of queues, flows and polls in memory,
// not on the size of the backlog.
func (d *Dispatcher) Stats() Stats {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := Stats{
		Counters: d.counts, Queues: make(map[string]QueueStats, len(d.queues.byName)),
		Shards: len(d.shards.led), ReadyInMemory: d.budget.used, PollsWaiting: len(d.polls.byClaim),
	}
	for _, sh := range d.shards.led {
		if sh.ready {
			s.ShardsReady++
		}
		s.Timers += sh.timers.Scheduled()
		s.Leases += sh.leases
		for name, sq := range sh.queues {
			s.Queues[name] = sq.addTo(s.Queues[name])
		}
		for b := range sh.timers.Backlogs(d.cfg.Clock()) {
			qs := s.Queues[b.Queue]
			qs.Due += b.Jobs
			s.Queues[b.Queue] = qs
		}
	}
	for _, p := range d.polls.byClaim {
		for _, q := range p.queues {
			qs := s.Queues[q.name]
			qs.Polls++
			s.Queues[q.name] = qs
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

// addTo returns s with this shardQueue's statistics added. The caller must hold the lock.
func (sq *shardQueue) addTo(s QueueStats) QueueStats {
	for _, lvl := range sq.levels {
		if lvl != nil {
			s.Ready += lvl.depth
		}
	}
	if oldest := sq.oldest(); oldest != 0 && (s.OldestNominalMS == 0 || oldest < s.OldestNominalMS) {
		s.OldestNominalMS = oldest
	}
	return s
}

// oldest is the earliest item.dueMS of the keys in memory, 0 if there are none. The caller must hold the lock.
func (sq *shardQueue) oldest() (ms int64) {
	for _, lvl := range sq.levels {
		if lvl == nil {
			continue
		}
		for _, t := range lvl.offers {
			for _, f := range t.offers {
				// Only steps and unblocked jobs can have an older item behind them, so this usually reads one.
				for i := 0; i < len(f.items) && (ms == 0 || f.items[i].nominal < ms); i++ {
					due := f.items[i].dueMS()
					ms = min(cmp.Or(ms, due), due)
				}
			}
		}
	}
	return ms
}

// OldestWaiting returns, by shard, the earliest QueueStats.OldestNominalMS; shards without one are left out.
func (d *Dispatcher) OldestWaiting() map[uint32]int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	oldest := map[uint32]int64{}
	for _, sh := range d.shards.led {
		for _, sq := range sh.queues {
			if ms := sq.oldest(); ms != 0 && (oldest[sh.id] == 0 || ms < oldest[sh.id]) {
				oldest[sh.id] = ms
			}
		}
	}
	return oldest
}
