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
	// Congested counts the advances that left due timers unfired because of congestion.
	Congested uint64
	// Deferrals counts the times that a shard began to catch up by deferring timers.
	Deferrals uint64
	// Bypassed counts the executions that a saturated node leased directly while other flows had a backlog.
	Bypassed uint64
	// Hints counts the queue names sent to other nodes in hints.
	Hints uint64
}

// QueueStats describes the backlog of a queue across the shards led here.
type QueueStats struct {
	// Ready is the number of ready executions and deferred timers. After a takeover with a deep backlog it may be too low, until the whole
	// backlog fits in memory.
	Ready int64
	// OldestNominalMS is the nominal time of the oldest ready execution in memory, or 0 if there is none. A workflow step, or a
	// job that has waited in a sequence, counts from when it became ready.
	OldestNominalMS int64
	// Due is the number of timers that are due but have not fired.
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
	// Timers is the number of timers in memory. ReadyInMemory is the number of ready keys, flows and tenants in memory.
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
	for name, q := range d.queues.byName {
		if q.refs == len(q.interests) {
			continue // only other nodes refer to the queue
		}
		s.Queues[name] = QueueStats{Due: q.due}
	}
	for _, sh := range d.shards.led {
		if sh.ready {
			s.ShardsReady++
		}
		s.Timers += sh.timers.wheel.Len() + sh.timers.repeats.total
		s.Leases += sh.leases
		for name, sq := range sh.queues {
			s.Queues[name] = sq.addTo(s.Queues[name])
		}
		sh.addDeferredTo(s.Queues)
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

// deferred returns the due counts of the queues whose timers the shard defers. The caller must hold the lock.
func (sh *shard) deferred() (counts []dueCount) {
	for _, c := range sh.timers.due {
		if sh.deferral.isActive() && sh.deferral.flows.queues[c.queue.name] {
			counts = append(counts, c)
		}
	}
	return counts
}

// addDeferredTo counts the deferred timers as ready. The caller must hold the lock.
func (sh *shard) addDeferredTo(queues map[string]QueueStats) {
	for _, c := range sh.deferred() {
		s := queues[c.queue.name]
		s.Ready += int64(c.n)
		s.OldestNominalMS = min(cmp.Or(s.OldestNominalMS, sh.timers.oldestMS), sh.timers.oldestMS)
		queues[c.queue.name] = s
	}
}

// Deferred returns, by shard, about how many jobs wait for a worker as deferred timers instead of ready executions.
func (d *Dispatcher) Deferred() map[uint32]int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	byShard := map[uint32]int64{}
	for _, sh := range d.shards.led {
		for _, c := range sh.deferred() {
			byShard[sh.id] += int64(c.n)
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
		if len(sh.deferred()) > 0 {
			oldest[sh.id] = sh.timers.oldestMS
		}
		for _, sq := range sh.queues {
			if ms := sq.oldest(); ms != 0 && (oldest[sh.id] == 0 || ms < oldest[sh.id]) {
				oldest[sh.id] = ms
			}
		}
	}
	return oldest
}
