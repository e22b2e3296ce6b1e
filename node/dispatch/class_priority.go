package dispatch

import (
	"cmp"
	"math/bits"
)

// A fairness key or tenant that is at its limit can start fewer executions than its priorities are offered picks.
// Whichever priority came first after capacity was freed would get every start, and that is always the same one. Such a
// class therefore accepts a pick at any of its priorities, and uses a priority scheduler of its own to decide which one
// starts.

const (
	// atLimitForMS is how long a key or tenant counts as being at its limit after it was last throttled. Work that
	// waits longer than this is waiting for workers.
	atLimitForMS = 1000
	// maxClassMissed is the equivalent of maxMissed for a classScheduler.
	maxClassMissed = 32
)

// classScheduler schedules the priorities of one fairness key in a shardQueue, or of one tenant in a queue. It lives as
// long as one of the class's flows or accounts refers to it.
type classScheduler struct {
	priorityScheduler
	// waits is the mask of the ranks that had work at the last update.
	waits uint16
	// queuePick is the queue's pick count at the tenant's last pick. See nextForTenant for it and for unsteeredUntilMS.
	queuePick        uint64
	unsteeredUntilMS int64
}

// sharedScheduler makes all ranks at which a class has work share one scheduler, reusing an existing one if possible,
// and returns it up to date. Each element of ranks points to the field that holds that rank's scheduler, or is nil if
// the class has no work at that rank.
func (q *queue) sharedScheduler(ranks *[priorities]**classScheduler) *classScheduler {
	var own *classScheduler
	var waits uint16
	for rank, refers := range ranks {
		if refers != nil {
			waits |= 1 << rank
			own = cmp.Or(own, *refers)
		}
	}
	if own == nil {
		own = &classScheduler{}
		own.init(q.shares)
	} else if own.shares != q.shares {
		own.setShares(q.shares)
	}
	for _, refers := range ranks {
		if refers != nil {
			*refers = own
		}
	}
	own.change(own.waits, waits)
	own.waits = waits
	return own
}

// take charges one pick to a rank. It caps the deficit of the other ranks at maxClassMissed picks, because they may
// have been waiting for workers rather than for the limit.
func (own *classScheduler) take(rank int) {
	own.charge(rank)
	for i := range own.accounts {
		c := &own.accounts[i]
		c.pass = max(c.pass, own.root.served-min(maxClassMissed*c.step, own.root.served))
	}
}

// tenantScheduler returns a tenant's scheduler, which covers all shards led here.
func (q *queue) tenantScheduler(tenant string) *classScheduler {
	var ranks [priorities]**classScheduler
	for rank := range q.accounts {
		if a := q.accounts[rank].children[tenant]; a != nil && a.activeChildren > 0 {
			ranks[rank] = &a.own
		}
	}
	return q.sharedScheduler(&ranks)
}

// levelForTenant returns the level of the same shardQueue that supplies the execution when t is picked in lvl. A tenant
// with a rate limit is charged even while it is below the limit, because its scheduler also decides which shards get
// the rate. The caller must hold the lock.
func (fq *fairQueue) levelForTenant(lvl *priorityLevel, t *tenantFlows) *priorityLevel {
	if t.throttledMS == 0 {
		return lvl
	}
	sq := lvl.sq
	own := sq.queue.tenantScheduler(t.name)
	if fq.atLimit(t.throttledMS) {
		lvl = sq.levels[own.next(sq.offeredOf(t.name))]
	}
	own.take(lvl.rank)
	own.queuePick = sq.queue.picks
	return lvl
}

// offeredOf returns the mask of the levels in which a tenant offers work.
func (sq *shardQueue) offeredOf(tenant string) (mask uint16) {
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if t := sq.levels[rank].tenants[tenant]; t != nil && t.at >= 0 {
			mask |= 1 << rank
		}
	}
	return mask
}

// flowForKey returns the level and flow that supply the execution when f is picked in lvl. The caller must hold the lock.
func (fq *fairQueue) flowForKey(lvl *priorityLevel, f *flow) (*priorityLevel, *flow) {
	sq := lvl.sq
	if sq.has == 1<<lvl.rank && f.own == nil || !fq.atLimit(f.throttledMS) {
		return lvl, f
	}
	var flows [priorities]*flow
	var ranks [priorities]**classScheduler
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if other := sq.flow(rank, f.tenant.name, f.fairnessKey(lvl)); other != nil && other.at >= 0 {
			flows[rank], ranks[rank] = other, &other.own
		}
	}
	own := sq.queue.sharedScheduler(&ranks)
	rank := own.next(own.waits)
	own.take(rank)
	return sq.levels[rank], flows[rank]
}

// atLimit reports whether a class that was last throttled at throttledMS (0 for never) counts as being at its limit.
func (fq *fairQueue) atLimit(throttledMS int64) bool {
	return throttledMS != 0 && fq.host.Now()-throttledMS < atLimitForMS
}

// nextFlow charges one pick to lvl's priority, its next tenant and that tenant's next key. It returns the level and
// flow that supply the execution. The caller must hold the lock.
func (fq *fairQueue) nextFlow(lvl *priorityLevel) (*priorityLevel, *flow) {
	tenant := lvl.offers.first()
	lvl.sq.queue.charge(lvl.rank)
	tenant.acct.charge()
	if other := fq.levelForTenant(lvl, tenant); other != lvl {
		lvl, tenant = other, other.tenants[tenant.name]
	}
	f := tenant.offers.first()
	f.key.charge()
	return fq.flowForKey(lvl, f)
}
