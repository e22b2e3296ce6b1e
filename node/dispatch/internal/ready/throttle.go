package ready

import (
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Limiter withdraws the work that a limit throttles, offers it again when it may start, and says which permits the shards need.
type Limiter struct {
	ix       *Index
	cfg      *Config
	reserved shares.Reservations
	starved  bool
}

// throttled holds the work of a shard that a limit does not allow to start.
type throttled struct {
	queues  map[*shardQueue]struct{}
	tenants map[*tenantFlows]*Level
	flows   map[*flow]*Level
	// nextMS is the earliest time at which a rate lets one of them continue. changed means that one may be able to
	// continue now.
	nextMS  int64
	changed bool
	// remindMS is when the throttled queues are next rechecked unconditionally. See timing.RemindEveryMS.
	remindMS int64
	// rated holds, by tenant name, every in-memory entry of the tenants that have a rate limit, throttled or not.
	rated map[string]map[*tenantFlows]*Level
}

func newThrottled() throttled {
	return throttled{
		queues: map[*shardQueue]struct{}{}, tenants: map[*tenantFlows]*Level{}, flows: map[*flow]*Level{},
		rated: map[string]map[*tenantFlows]*Level{}, nextMS: math.MaxInt64,
	}
}

// NextByRate returns a lower bound on when a rate lets throttled work start, or math.MaxInt64.
func (sh *Shard) NextByRate() int64 { return sh.throttled.nextMS }

// TakeStarved reports whether work has been throttled since the last call for lack of permits that other shards may have.
func (lm *Limiter) TakeStarved() (starved bool) {
	starved, lm.starved = lm.starved, false
	return starved
}

// limitsKeys reports whether the queue has limits per fairness key.
func (sq *shardQueue) limitsKeys() bool {
	l := sq.shard.permits.Limits(shares.Queue(sq.queue.name))
	return l.GetKeyConcurrency() > 0 || l.GetKeyRate() != nil
}

// LeaseEnded rechecks the work that was throttled because of a lease that has ended.
func (lm *Limiter) LeaseEnded(sh *Shard, ref *result.LeaseRef) {
	l := sh.permits.Limits(shares.Queue(ref.Queue))
	if l == nil {
		return
	}
	sh.throttled.changed = true
	lm.cfg.WakePlanner()
	if sq := sh.queues[ref.Queue]; sq != nil && l.KeyConcurrency > 0 {
		lm.updateKey(sq, allRanks, ref.Tenant, ref.FairnessKey)
	}
}

// throttleOtherLevels is called after a pick. If the pick brought its fairness key to the limit, the key's flows in
// other levels are throttled too. Otherwise one of them would be picked, be skipped by the state machine, and be
// charged for nothing.
func (lm *Limiter) throttleOtherLevels(t *pick) {
	sq := t.level.sq
	if others := sq.has &^ (1 << t.level.rank); others != 0 && sq.limitsKeys() && t.fairnessKey != "" {
		lm.updateKey(sq, others, t.tenant, t.fairnessKey)
	}
}

// updateKey updates a fairness key's flows in the levels of mask.
func (lm *Limiter) updateKey(sq *shardQueue, mask uint16, tenant, key string) {
	for ; mask != 0; mask &= mask - 1 {
		rank := bits.TrailingZeros16(mask)
		if f := sq.flow(rank, tenant, key); f != nil {
			sq.levels[rank].updateFlow(f)
		}
	}
}

// updateRated updates every entry of a rate-limited tenant in the shard.
func (lm *Limiter) updateRated(sh *Shard, tenant string) {
	for t, lvl := range sh.throttled.rated[tenant] {
		lvl.updateTenant(t)
	}
}

// ApplyPermits records the permits and key buckets that a log entry changed, and throttles the work for which the shard has given up
// permits. If that stayed on offer, no permits would be requested for it and its next pick would be wasted.
func (lm *Limiter) ApplyPermits(sh *Shard, effects *result.Effects, nowMS int64) {
	for _, p := range effects.Permits {
		switch isLowered := sh.permits.Set(shares.Name{Of: p.Of, Name: p.Name}, p.Permits); {
		case isLowered && p.Of == storagev1.LimitOf_LIMIT_OF_TENANT:
			lm.updateRated(sh, p.Name)
		case isLowered && sh.queues[p.Name] != nil:
			sh.queues[p.Name].setMask(sh.queues[p.Name].has)
		}
		sh.throttled.changed = true
		lm.cfg.WakePlanner()
	}
	sh.permits.SetBuckets(effects.KeyBuckets, nowMS)
}

// throttlesQueue reports whether the queue's limits allow no start in this shard now, and records the result.
func (lm *Limiter) throttlesQueue(sq *shardQueue) bool {
	sh := sq.shard
	name := shares.Queue(sq.queue.name)
	l := sh.permits.Limits(name)
	if l == nil || l.Concurrency == 0 && l.Rate == nil {
		return false
	}
	var nowMS int64
	if l.Rate != nil { // reading the clock is a system call, and this runs for every job
		nowMS = lm.cfg.NowMS()
	}
	left, nextMS := sh.permits.Available(name, l, nowMS)
	if left > 0 {
		delete(sh.throttled.queues, sq)
		return false
	}
	sh.throttled.queues[sq] = struct{}{}
	sq.queue.throttledAt = lm.cfg.Clock()
	lm.noteThrottled(sh, name, l, nowMS, nextMS)
	return true
}

// throttlesTenant reports whether the tenant's rate allows no start now, and records the result. It also adds a tenant
// with a rate limit to throttled.rated.
func (lm *Limiter) throttlesTenant(lvl *Level, t *tenantFlows) bool {
	sh := lvl.sq.shard
	name := shares.Tenant(t.name)
	l := sh.permits.Limits(name)
	if l == nil {
		t.throttledMS = 0
		return false
	}
	if sh.throttled.rated[t.name] == nil {
		sh.throttled.rated[t.name] = map[*tenantFlows]*Level{}
	}
	sh.throttled.rated[t.name][t] = lvl
	nowMS := lm.cfg.NowMS()
	left, nextMS := sh.permits.Available(name, l, nowMS)
	if left == 1 {
		if untilMS := lm.reserved.Withhold(sh.permits, lvl.sq.queue.name, t.name, nowMS); untilMS > nowMS {
			left, nextMS = 0, untilMS
		}
	}
	if left <= 0 || sh.throttled.tenants[t] != nil || t.throttledMS == 0 {
		t.throttledMS = nowMS
	}
	if left > 0 {
		delete(sh.throttled.tenants, t)
		return false
	}
	sh.throttled.tenants[t] = lvl
	lm.noteThrottled(sh, name, l, nowMS, nextMS)
	return true
}

// throttlesFlow reports whether the fairness key's limits allow no start now, and records the result.
func (lm *Limiter) throttlesFlow(lvl *Level, f *flow) bool {
	sh := lvl.sq.shard
	l := sh.permits.Limits(shares.Queue(lvl.sq.queue.name))
	if l == nil || l.KeyConcurrency == 0 && l.KeyRate == nil || f.name == "" {
		return false
	}
	key := shares.Key{Queue: lvl.sq.queue.name, Tenant: f.tenant.name, Key: f.name}
	throttled := sh.permits.KeyIsFull(key, l)
	if l.KeyRate != nil {
		if nextMS, waits := sh.permits.KeyWaits(key, l.KeyRate, lm.cfg.NowMS()); waits {
			sh.throttled.nextMS = min(sh.throttled.nextMS, nextMS)
			throttled = true
		}
	}
	if throttled || sh.throttled.flows[f] != nil {
		f.throttledMS = lm.cfg.NowMS()
	}
	if throttled {
		sh.throttled.flows[f] = lvl
	} else {
		delete(sh.throttled.flows, f)
	}
	return throttled
}

// noteThrottled records when to recheck throttled work, and sets starved if permits from other shards could help
// sooner. That is always so for concurrency, and for a rate unless this shard has all of it.
func (lm *Limiter) noteThrottled(sh *Shard, n shares.Name, l *storagev1.Limits, nowMS, nextMS int64) {
	if nextMS <= nowMS || !sh.permits.HasWholeRate(n, l) {
		lm.starved = true
	}
	if nextMS > nowMS {
		sh.throttled.nextMS = min(sh.throttled.nextMS, nextMS)
	}
}

// Reoffer rechecks a shard's throttled work and offers whatever may now start. It returns when to call it again.
func (lm *Limiter) Reoffer(sh *Shard, nowMS int64) (nextMS int64) {
	l, nextMS := &sh.throttled, math.MaxInt64
	if len(l.queues) > 0 {
		if nowMS >= l.remindMS {
			l.changed, l.remindMS = true, nowMS-nowMS%timing.RemindEveryMS+timing.RemindEveryMS
		}
		nextMS = l.remindMS
	}
	due := nowMS >= l.nextMS
	if due || l.changed {
		l.changed = false
		if due {
			l.nextMS = math.MaxInt64
			for f, lvl := range l.flows {
				lvl.updateFlow(f)
			}
		}
		for t, lvl := range l.tenants {
			lvl.updateTenant(t)
		}
		for sq := range l.queues {
			sq.setMask(sq.has)
		}
	}
	return min(nextMS, l.nextMS)
}

// clearThrottled removes the level's entries from the shard's throttled sets.
func (lvl *Level) clearThrottled() {
	l := &lvl.sq.shard.throttled
	for _, f := range lvl.flows {
		delete(l.flows, f)
	}
	for _, t := range lvl.tenants {
		l.removeTenant(t, lvl.sq.shard.permits)
	}
	delete(l.queues, lvl.sq)
}

func (l *throttled) removeTenant(t *tenantFlows, p *shares.Shard) {
	delete(l.tenants, t)
	if rated := l.rated[t.name]; rated != nil {
		if delete(rated, t); len(rated) == 0 {
			delete(l.rated, t.name)
			p.ForgetMissed(t.name)
		}
	}
}

// recheckLimits decides again what is throttled, after the shard's limits have been loaded.
func (lm *Limiter) recheckLimits(sh *Shard) {
	clear(sh.throttled.queues)
	clear(sh.throttled.tenants)
	clear(sh.throttled.flows)
	clear(sh.throttled.rated)
	lm.reserved.Prune(sh.permits)
	for _, lvl := range sh.Levels() {
		for _, prefix := range slices.Sorted(maps.Keys(lvl.flows)) {
			lvl.updateFlow(lvl.flows[prefix])
		}
	}
}

// shareLastToken is called after a tenant is picked. If at most one of its tokens is left, its other queues miss a start. A queue counts
// only if it has work and workers that may be busy; on a manual clock, work takes no time and none counts.
func (lm *Limiter) shareLastToken(sq *shardQueue, tenant string) {
	sh, name := sq.shard, shares.Tenant(tenant)
	l := sh.permits.Limits(name)
	if l == nil {
		return
	}
	nowMS := lm.cfg.NowMS()
	if left, _ := sh.permits.Available(name, l, nowMS); left > 1 {
		return
	}
	lm.reserved.End(tenant, l.Rate, nowMS)
	waiting, now := make([]string, 0, 8), lm.cfg.Clock()
	for t, lvl := range sh.throttled.rated[tenant] {
		w := lvl.sq.queue.workers
		if !lm.cfg.ClockStands && len(t.offers) > 0 && (w.HasWorkers(now) || w.RecentlyPolled(now, timing.BusyMemory)) {
			waiting = append(waiting, lvl.sq.queue.name)
		}
	}
	sh.permits.CountMissed(tenant, sq.queue.name, waiting)
	lm.updateRated(sh, tenant)
}

// atLimit reports whether a class that was last throttled at throttledMS (0 for never) counts as being at its limit.
func (lm *Limiter) atLimit(throttledMS int64) bool {
	return throttledMS != 0 && lm.cfg.NowMS()-throttledMS < timing.AtLimitMS
}

// unpick rechecks the work that was throttled because of an execution that was picked, and may not have been leased.
func (lm *Limiter) unpick(t *pick) {
	if !t.counted {
		return
	}
	sq := t.level.sq
	sq.shard.throttled.changed = true
	lm.cfg.WakePlanner()
	if sq.limitsKeys() {
		lm.updateKey(sq, allRanks, t.tenant, t.fairnessKey)
	}
}
