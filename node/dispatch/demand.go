package dispatch

import (
	"math"
	"slices"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Want is the demand of one shard led here for one limit.
type Want struct {
	Shard uint32
	Of    storagev1.LimitOf
	Name  string
	// Era is the generation of the limit's settings.
	Era uint64
	// Concurrency is the total that the shard could use, including the Running executions.
	Concurrency, Running uint32
	// Parts means that the shard could use a share of the rate.
	Parts bool
	// OldestMS is the nominal time of the next execution, adjusted for passed-over shards so that leaders alternate. It
	// is math.MaxInt64 if nothing is waiting.
	OldestMS int64
	// PassedOver means that the shard's work is next in fair order but other shards have the permits.
	PassedOver bool
	// OwedConcurrency and OwedParts mean that a class in this shard has a deficit, so the shard should get concurrency
	// or rate before the other shards led here. For a queue's limit, such a shard is also PassedOver.
	OwedConcurrency, OwedParts bool
}

// Wants returns the demand of every shard led here for each limit that throttles at least one of them. It returns nil
// if all have enough permits. Calling it also advances the time slices by which leaders alternate.
func (d *Dispatcher) Wants() (wants []Want) {
	now := d.cfg.Clock()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.limiter.wants(now)
}

// wants implements Wants. The caller must hold the lock.
func (lim *limiter) wants(now time.Time) (wants []Want) {
	starved := map[limitName]bool{}
	for _, sh := range lim.shards.led {
		for sq := range sh.limits.queues {
			if q := sq.queue; sq.has != 0 && (q.hasWorkers(now) || now.Sub(q.throttledAt) < unattendedFor) {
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
				wants = append(wants, sh.demand(name, l, tenants[i]))
			}
		}
		if name.of == storagev1.LimitOf_LIMIT_OF_TENANT {
			lim.addTenantDeficits(name.name, wants[first:])
		} else if q := lim.queues.byName[name.name]; q != nil {
			lim.addQueueDeficits(q, wants[first:])
		}
	}
	return wants
}

// hasPermits reports whether the shard has a share of both the concurrency and the rate, where those are limited.
// The caller must hold the lock.
func (sh *shard) hasPermits(n limitName) bool {
	l := sh.limitsOf(n)
	if l == nil {
		return true
	}
	p := sh.permitsOf(n, l)
	return (l.Concurrency == 0 || p.GetConcurrency() > 0) && (l.Rate == nil || p.GetParts() > 0)
}

// demand returns the shard's demand for a limit. tenants is the result of waitingTenants for the shard. The caller must hold the lock.
func (sh *shard) demand(name limitName, l *storagev1.Limits, tenants map[string]int64) Want {
	w := Want{Shard: sh.id, Of: name.of, Name: name.name, Era: l.Era, OldestMS: math.MaxInt64}
	if name.of == storagev1.LimitOf_LIMIT_OF_TENANT {
		sinceMS, waits := tenants[name.name]
		if waits {
			// Count only from the shard's last use of the rate. An old backlog in a slow or limited queue must not keep
			// the permits from other work.
			w.OldestMS = max(sinceMS, sh.limits.permits[name].GetBucket().GetAtMs())
		}
		w.Parts = waits || sh.waitsForQueue(name.name)
		return w
	}
	waiting := int64(0)
	if sq := sh.queues[name.name]; sq != nil {
		for _, lvl := range sq.levels {
			if lvl != nil && len(lvl.offers) > 0 {
				waiting += max(lvl.depth, int64(lvl.items))
				w.OldestMS = min(w.OldestMS, lvl.offers.first().offers.first().oldest().nominal)
			}
		}
	}
	w.Parts = l.Rate != nil && waiting > 0
	w.Running = uint32(sh.limits.running.limits[name])
	w.Concurrency = uint32(min(int64(l.Concurrency), int64(w.Running)+waiting))
	return w
}

// waitingTenants returns the nominal time of the next execution of each starved tenant that could use rate in the
// shard, whether it is throttled there or only waiting to be picked. The caller must hold the lock.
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
		for _, lvl := range sq.levels {
			if lvl == nil {
				continue
			}
			for _, t := range lvl.offers {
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

// waitsForQueue reports whether a tenant has work in a throttled queue. A shard gets the tenant's permits first and
// then the queue's. It must keep requesting the former while it waits for the latter, or two shards could swap them
// forever. The caller must hold the lock.
func (sh *shard) waitsForQueue(tenant string) bool {
	for sq := range sh.limits.queues {
		if slices.ContainsFunc(sq.levels[:], func(lvl *priorityLevel) bool { return lvl != nil && lvl.tenants[tenant] != nil }) {
			return true
		}
	}
	return false
}

// couldStart reports whether a shardQueue has both workers and unused permits. The caller must hold the lock.
func (lim *limiter) couldStart(sq *shardQueue) bool {
	name := queueLimit(sq.queue.name)
	if l := sq.shard.limitsOf(name); l != nil {
		if left, _ := sq.shard.available(name, l, lim.host.Now()); left <= 0 {
			return false
		}
	}
	return sq.queue.hasWorkers(lim.cfg.Clock())
}
