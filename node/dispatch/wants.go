package dispatch

import (
	"math"
	"slices"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Want is what a shard led here would use of a limit.
type Want struct {
	Shard uint32
	Of    storagev1.LimitOf
	Name  string
	Era   uint64
	// Concurrency is in all, what is Running included. Parts: of the rate.
	Concurrency, Running uint32
	Parts                bool
	// OldestMS is the nominal instant of what is next, or as waitSince has it; math.MaxInt64: nothing waits.
	OldestMS int64
	// PassedOver: what waits here is kept from its turn by where the permits are, see wantInTurn.
	PassedOver bool
	// OwedConcurrency, OwedParts: somebody waits here who is owed turns, and is to have that before the other shards led here. Of a
	// queue's limit such a shard is PassedOver too.
	OwedConcurrency, OwedParts bool
}

// Wants are what the shards led here would use of limits of which one of them has too little; none if all have enough. Spells are
// seen to begin and end by these calls.
func (d *Dispatcher) Wants() (wants []Want) {
	now := d.cfg.Clock()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.limiter.wants(now)
}

// wants implements Wants. Locked.
func (lim *limiter) wants(now time.Time) (wants []Want) {
	starved := map[limitName]bool{}
	for _, sh := range lim.shards.led {
		for sq := range sh.limits.queues {
			if q := sq.queue; sq.has != 0 && (q.hasWorkers(now) || now.Sub(q.heldAt) < unattendedFor) {
				starved[queueLimit(q.name)] = true
			}
		}
		for t := range sh.limits.tenants {
			if len(t.offers) > 0 {
				starved[tenantLimit(t.name)] = true
			}
		}
	}
	tenants := make([]map[string]int64, len(lim.shards.led))
	for name := range starved {
		first := len(wants)
		for i, sh := range lim.shards.led {
			if l := sh.limitsOf(name); l != nil && sh.ready {
				if name.of == storagev1.LimitOf_LIMIT_OF_TENANT && tenants[i] == nil {
					tenants[i] = lim.waitingTenants(sh, starved)
				}
				wants = append(wants, sh.want(name, l, tenants[i]))
			}
		}
		if name.of == storagev1.LimitOf_LIMIT_OF_TENANT {
			lim.tenantWantsInTurn(name.name, wants[first:])
		} else if q := lim.queues.byName[name.name]; q != nil {
			lim.wantInTurn(q, wants[first:])
		}
	}
	return wants
}

// hasPermits says whether a shard has a part of each limit there is. Locked.
func (sh *shard) hasPermits(n limitName) bool {
	l := sh.limitsOf(n)
	if l == nil {
		return true
	}
	p := sh.permitsOf(n, l)
	return (l.Concurrency == 0 || p.GetConcurrency() > 0) && (l.Rate == nil || p.GetParts() > 0)
}

// want is what a shard would use of a limit; tenants are its waitingTenants. Locked.
func (sh *shard) want(name limitName, l *storagev1.Limits, tenants map[string]int64) Want {
	w := Want{Shard: sh.id, Of: name.of, Name: name.name, Era: l.Era, OldestMS: math.MaxInt64}
	if name.of == storagev1.LimitOf_LIMIT_OF_TENANT {
		sinceMS, waits := tenants[name.name]
		if waits {
			// Only since the shard last had permits: an old backlog in a queue that is slow, or limited, must not keep them from other work.
			w.OldestMS = max(sinceMS, sh.limits.permits[name].GetBucket().GetAtMs())
		}
		w.Parts = waits || sh.waitsForQueue(name.name)
		return w
	}
	waiting := int64(0)
	if sq := sh.queues[name.name]; sq != nil {
		for _, b := range sq.bands {
			if b != nil && len(b.offers) > 0 {
				waiting += max(b.depth, int64(b.items))
				w.OldestMS = min(w.OldestMS, b.offers.first().offers.first().oldest().nominal)
			}
		}
	}
	w.Parts = l.Rate != nil && waiting > 0
	w.Running = uint32(sh.limits.running.limits[name])
	w.Concurrency = uint32(min(int64(l.Concurrency), int64(w.Running)+waiting))
	return w
}

// waitingTenants says since when each of the starved tenants waits that would use a part of its rate in a shard: that is held back there, or
// only waits for its turn. Locked.
func (lim *limiter) waitingTenants(sh *shard, starved map[limitName]bool) map[string]int64 {
	waiting := map[string]int64{}
	for t := range sh.limits.tenants {
		if len(t.offers) > 0 {
			keepLeast(waiting, t.name, t.offers.first().oldest().nominal)
		}
	}
	for _, sq := range sh.queues {
		if !lim.couldStart(sq) {
			continue
		}
		for _, b := range sq.bands {
			if b == nil {
				continue
			}
			for _, t := range b.offers {
				if starved[tenantLimit(t.name)] {
					keepLeast(waiting, t.name, t.oldest().nominal)
				}
			}
		}
	}
	return waiting
}

func keepLeast(least map[string]int64, name string, ms int64) {
	if was, ok := least[name]; !ok || ms < was {
		least[name] = ms
	}
}

// waitsForQueue says whether a tenant has something in a queue that is held back. A shard gets the tenant's permits first and the queue's then.
// It goes on asking for the former while it waits for the latter, or two shards swap the two for ever. Locked.
func (sh *shard) waitsForQueue(tenant string) bool {
	for sq := range sh.limits.queues {
		if slices.ContainsFunc(sq.bands[:], func(b *band) bool { return b != nil && b.tenants[tenant] != nil }) {
			return true
		}
	}
	return false
}

// couldStart says whether a shard's queue has workers, and permits to spare. Locked.
func (lim *limiter) couldStart(sq *shardQueue) bool {
	name := queueLimit(sq.queue.name)
	if l := sq.shard.limitsOf(name); l != nil {
		if left, _ := sq.shard.left(name, l, lim.host.Now()); left <= 0 {
			return false
		}
	}
	return sq.queue.hasWorkers(lim.cfg.Clock())
}
