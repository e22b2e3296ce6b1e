package dispatch

import "slices"

// ShardBacklog is the part of a shard's backlog that the dispatcher can attribute to tenants and queues.
type ShardBacklog struct {
	Ready int64
	// Exact means that Ready is the whole backlog. It is not if the shard had a deep backlog when it was taken over, or has too
	// many combinations of tenant and queue.
	Exact bool
}

// Backlogs returns the number of ready executions of each tenant in each queue, in the shards led here, and their sum in each
// shard. It holds the lock only while it copies one tally at a time.
func (d *Dispatcher) Backlogs() (ready map[Party]int64, shards map[uint32]ShardBacklog) {
	ready, shards = map[Party]int64{}, map[uint32]ShardBacklog{}
	d.mu.Lock()
	led := slices.Clone(d.shards.led)
	d.mu.Unlock()
	for _, sh := range led {
		d.mu.Lock()
		backlog, isDropped, isCounted := sh.waiting.byQueue.clone(), sh.dropped, sh.ready && sh.census == nil && !sh.undercounted
		all := sh.waiting.all
		d.mu.Unlock()
		if isDropped {
			continue
		}
		var sum int64
		for p, n := range backlog.of {
			ready[p] += n
			sum += n
		}
		shards[sh.id] = ShardBacklog{Ready: sum, Exact: isCounted && sum == all}
	}
	return ready, shards
}

// readyTally counts ready executions by tenant and fairness key, and also by tenant and queue. Guarded by Dispatcher.mu.
type readyTally struct {
	tally
	// byQueue has parties with a queue but no key. Its total is not used.
	byQueue tally
}

func (t *readyTally) add(queue, tenant, key string, n int64) {
	t.tally.add(queue, tenant, key, n)
	if t.byQueue.of == nil {
		t.byQueue.of = map[Party]int64{}
	}
	t.byQueue.addTo(Party{Tenant: tenant, Queue: queue}, n)
}
