package ready

import (
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Wants returns every shard's demand for each limit that throttles at least one of them.
func (lm *Limiter) Wants(now time.Time) (wants []shares.Want) {
	starved := map[shares.Name]bool{}
	for _, sh := range lm.ix.shards {
		for sq := range sh.throttled.queues {
			if q := sq.queue; sq.has != 0 && (q.workers.HasWorkers(now) || now.Sub(q.throttledAt) < timing.UnattendedFor) {
				starved[shares.Queue(q.name)] = true
			}
		}
		for t := range sh.throttled.tenants {
			if len(t.offers) > 0 {
				starved[shares.Tenant(t.name)] = true
			}
		}
	}
	tenants := make([]map[string]int64, len(lm.ix.shards))
	for name := range starved {
		first := len(wants)
		for i, sh := range lm.ix.shards {
			if sh.permits.Limits(name) != nil && sh.serving {
				if name.Of == storagev1.LimitOf_LIMIT_OF_TENANT && tenants[i] == nil {
					tenants[i] = lm.waitingTenants(sh, starved)
				}
				wants = append(wants, sh.demand(name, tenants[i]))
			}
		}
		if name.Of == storagev1.LimitOf_LIMIT_OF_TENANT {
			lm.addTenantDeficits(name.Name, wants[first:])
		} else if q := lm.ix.queues[name.Name]; q != nil {
			lm.addQueueDeficits(q, wants[first:])
		}
	}
	return wants
}

// demand returns the shard's demand for a limit. tenants is the result of waitingTenants for the shard.
func (sh *Shard) demand(name shares.Name, tenants map[string]int64) shares.Want {
	waiting, oldestMS := int64(0), int64(math.MaxInt64)
	if name.Of == storagev1.LimitOf_LIMIT_OF_TENANT {
		if sinceMS, waits := tenants[name.Name]; waits {
			waiting, oldestMS = 1, sinceMS
		} else if sh.waitsForQueue(name.Name) {
			waiting = 1
		}
	} else if sq := sh.queues[name.Name]; sq != nil {
		for lvl := range sq.allLevels {
			if len(lvl.offers) > 0 {
				waiting += max(lvl.depth, int64(lvl.executions))
				oldestMS = min(oldestMS, lvl.offers.First().offers.First().Oldest().DueMS)
			}
		}
	}
	return sh.permits.Want(sh.id, name, waiting, oldestMS)
}

// waitingTenants returns the due time of the next execution of each starved tenant that could use rate in the
// shard, whether it is throttled there or only waiting to be picked.
func (lm *Limiter) waitingTenants(sh *Shard, starved map[shares.Name]bool) map[string]int64 {
	waiting := map[string]int64{}
	for t := range sh.throttled.tenants {
		if len(t.offers) > 0 {
			keepLeast(waiting, t.name, t.offers.First().Oldest().DueMS)
		}
	}
	for _, sq := range sh.queues {
		if !lm.couldStart(sq) {
			continue
		}
		for lvl := range sq.allLevels {
			for _, t := range lvl.offers {
				if starved[shares.Tenant(t.name)] {
					keepLeast(waiting, t.name, t.Oldest().DueMS)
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
// forever.
func (sh *Shard) waitsForQueue(tenant string) bool {
	for sq := range sh.throttled.queues {
		if slices.ContainsFunc(sq.levels[:], func(lvl *Level) bool { return lvl != nil && lvl.tenants[tenant] != nil }) {
			return true
		}
	}
	return false
}

// couldStart reports whether a shardQueue has both workers and unused permits.
func (lm *Limiter) couldStart(sq *shardQueue) bool {
	name := shares.Queue(sq.queue.name)
	if l := sq.shard.permits.Limits(name); l != nil {
		if left, _ := sq.shard.permits.Available(name, l, lm.cfg.NowMS()); left <= 0 {
			return false
		}
	}
	return sq.queue.workers.HasWorkers(lm.cfg.Clock())
}
