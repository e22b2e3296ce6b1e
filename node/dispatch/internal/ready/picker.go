package ready

import (
	"math/bits"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Picker takes executions out of the index in fair order, and handles the results of their claims.
type Picker struct {
	limiter *Limiter
	// passedOver counts the picks that the state machine has skipped.
	passedOver uint64
	// spare is the memory of a finished claim's picks.
	spare []pick
}

// Take adds at least one of the slice's picks to c, and continues up to most while another lease is sure to fit in freeBytes.
// It returns the number and size of the picks.
func (p *Picker) Take(c *Claim, s *Slice, most, freeBytes int) (n, size int) {
	if sh := s.sq.shard; len(c.picks) == 0 {
		sh.claims = append(sh.claims, c)
		c.picks, p.spare = p.spare, nil
	}
	likely := max(1, min(most, s.sq.levels[s.rank].executions))
	c.picks = slices.Grow(c.picks, likely)
	for ; n < most && (n == 0 || freeBytes-size >= s.sq.largest) && s.continues(); n++ {
		size += p.takeFirst(c, s.sq.levels[s.rank], max(1, likely-n))
	}
	return n, size
}

// takeFirst adds the next execution in fair order to c, and returns the size of its lease. The level must offer work. The execution may
// come from another level of the same shardQueue; see fair.Class. likely estimates the picks that c will still get.
func (p *Picker) takeFirst(c *Claim, lvl *Level, likely int) (leaseBytes int) {
	lvl, f := p.nextFlow(lvl)
	f.taken++
	f.tenant.taken++
	sh := lvl.sq.shard
	c.picks = append(c.picks, pick{level: lvl, entry: entry{tenant: f.tenant.name}, fairnessKey: f.name, counted: sh.permits.HasLimits()})
	t := &c.picks[len(c.picks)-1]
	if f.isTimerNext {
		t.DueMS = f.next.DueMS
		t.timer, t.LeaseBytes = sh.timers.Pick(f.due)
		t.Key = c.copyKey(sh.timers.Key(t.timer), likely)
		lvl.countExecutions(-1)
	} else {
		t.scannedRow, t.prefix = f.rows[0], len(f.prefix)
		f.rows[0] = scannedRow{}
		f.rows = f.rows[1:]
		lvl.countRows(-1)
	}
	lvl.inflight++
	t.count(1)
	lvl.updateFlow(f)
	if t.counted {
		p.limiter.throttleOtherLevels(t)
		p.limiter.shareLastToken(lvl.sq, t.tenant)
	}
	return t.LeaseBytes
}

// nextFlow charges one pick to lvl's priority, its next tenant and that tenant's next key. It returns the level and
// flow that supply the execution.
func (p *Picker) nextFlow(lvl *Level) (*Level, *flow) {
	tenant := lvl.offers.First()
	lvl.sq.queue.order.Charge(lvl.rank)
	tenant.Account.Charge()
	if other := p.levelForTenant(lvl, tenant); other != lvl {
		lvl, tenant = other, other.tenants[tenant.name]
	}
	f := tenant.offers.First()
	f.Account.Charge()
	return p.flowForKey(lvl, f)
}

// levelForTenant returns the level of the same shardQueue that supplies the execution when t is picked in lvl. A tenant
// with a rate limit is charged even while it is below the limit, because its scheduler also decides which shards get
// the rate.
func (p *Picker) levelForTenant(lvl *Level, t *tenantFlows) *Level {
	if t.throttledMS == 0 {
		return lvl
	}
	sq := lvl.sq
	own := sq.queue.order.OfTenant(t.name)
	if p.limiter.atLimit(t.throttledMS) {
		lvl = sq.levels[own.Next(sq.offeredOf(t.name))]
	}
	own.Take(lvl.rank)
	own.QueuePick = sq.queue.order.Picks()
	return lvl
}

// offeredOf returns the mask of the levels in which a tenant offers work.
func (sq *shardQueue) offeredOf(tenant string) (mask uint16) {
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if t := sq.levels[rank].tenants[tenant]; t != nil && t.IsOffered() {
			mask |= 1 << rank
		}
	}
	return mask
}

// flowForKey returns the level and flow that supply the execution when f is picked in lvl.
func (p *Picker) flowForKey(lvl *Level, f *flow) (*Level, *flow) {
	sq := lvl.sq
	if sq.has == 1<<lvl.rank && f.own == nil || !p.limiter.atLimit(f.throttledMS) {
		return lvl, f
	}
	var waits uint16
	var flows [priorities]*flow
	var ranks [priorities]**fair.Class
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if other := sq.flow(rank, f.tenant.name, f.name); other != nil && other.IsOffered() {
			flows[rank], ranks[rank], waits = other, &other.own, waits|1<<rank
		}
	}
	own := sq.queue.order.Shared(&ranks)
	rank := own.Next(waits)
	own.Take(rank)
	return sq.levels[rank], flows[rank]
}

// PutBack returns the picks of a rejected claim to the index.
func (p *Picker) PutBack(c *Claim) {
	c.end()
	for i := range c.picks {
		t := &c.picks[i]
		t.level.inflight--
		p.limiter.unpick(t)
		if !t.isTimer() {
			t.level.insert(t.entry)
		}
		t.level.dropIfEmpty()
	}
	p.recycle(c)
}

// Claimed updates the index with the result of a claim. A row that the state machine skipped may or may not still be
// ready, so it is reloaded from storage. What has become of a timer is already known from the entry's effects.
func (p *Picker) Claimed(c *Claim, leases []*storagev1.Execution) {
	c.end()
	skipped := max(0, len(c.picks)-len(leases))
	p.passedOver += uint64(skipped)
	leased := map[string]bool{}
	if skipped > 0 {
		for _, e := range leases {
			leased[string(keys.Ready(e))] = true
		}
	}
	for i := range c.picks {
		t := &c.picks[i]
		t.level.inflight--
		switch {
		case t.isTimer():
			if skipped > 0 {
				p.limiter.unpick(t)
			}
		case skipped == 0 || leased[string(t.Key)]:
			if !t.level.sq.shard.leavesToCensus(t.Key, false) {
				t.level.count(t.tenant, t.fairnessKey, -1)
			}
			t.level.load.noteRemoved(t.Key)
		default:
			p.limiter.unpick(t)
			t.level.invalidateFrom(t.entry)
		}
		t.level.dropIfEmpty()
	}
	p.recycle(c)
}

func (p *Picker) recycle(c *Claim) {
	clear(c.picks)
	c.picks, p.spare = nil, c.picks[:0]
}
