package dispatch

import (
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// limiter decides whether a concurrency or rate limit throttles a queue, tenant or fairness key, and works out how many
// permits the shards need. The ready index consults it before it offers an execution; the limiter never adds or removes
// offers itself. Its per-shard state is in shard.limits. Guarded by Dispatcher.mu.
type limiter struct {
	cfg    *Config
	host   Host
	shards *shardSet
	queues *queueTable
	fair   *fairQueue

	// reserved has an entry for each tenant whose next start is reserved, or was recently.
	reserved map[string]reservation
	// starved is set when work is throttled for lack of permits that other shards may have. The planner clears it when it calls Config.Starved.
	starved bool
}

// limits mirrors a shard's limit state, so that the dispatcher does not offer executions that the state machine would
// skip. running counts the leases that the state machine has granted, and picked counts the executions in claims that
// are still in flight. Guarded by Dispatcher.mu.
type limits struct {
	permits         map[limitName]*storagev1.Permits
	buckets         map[keyName]*storagev1.Bucket
	running, picked counts
	// bucketsKept is the number of buckets that the last pruning left.
	bucketsKept int
	// queues, tenants and flows hold those that are currently throttled.
	queues  map[*shardQueue]struct{}
	tenants map[*tenantFlows]*priorityLevel
	flows   map[*flow]*priorityLevel
	// nextMS is the earliest time at which a rate lets one of them continue. changed means that one may be able to
	// continue now.
	nextMS  int64
	changed bool
	// remindMS is when the throttled queues are next rechecked unconditionally. See remindEveryMS.
	remindMS int64
	// rated holds, by tenant name, every in-memory entry of the tenants that have a rate limit, throttled or not.
	rated map[string]map[*tenantFlows]*priorityLevel
	// missed counts, by tenant and queue, the starts that the queues of a rate-limited tenant have missed. See
	// reservation.go.
	missed map[string]map[string]int
}

// counts counts executions by limit and by fairness key. Running executions are not counted by tenant.
type counts struct {
	limits map[limitName]int
	keys   map[keyName]int
}

func newCounts() counts { return counts{limits: map[limitName]int{}, keys: map[keyName]int{}} }

func addTo[K comparable](counts map[K]int, name K, by int) {
	if counts[name] += by; counts[name] == 0 {
		delete(counts, name)
	}
}

// limitName identifies the queue or tenant to which a limit applies.
type limitName struct {
	of   storagev1.LimitOf
	name string
}

// keyName is a fairness key of a tenant in a queue.
type keyName struct{ queue, tenant, key string }

// limitsOf returns the current limits of a queue or tenant, or nil if it has none. The caller must hold the lock.
func (sh *shard) limitsOf(n limitName) *storagev1.Limits {
	if len(sh.settings.limits) == 0 {
		return nil
	}
	return sh.settings.limits[n]
}

func newLimits() limits {
	return limits{
		permits: map[limitName]*storagev1.Permits{}, buckets: map[keyName]*storagev1.Bucket{},
		running: newCounts(), picked: newCounts(),
		queues: map[*shardQueue]struct{}{}, tenants: map[*tenantFlows]*priorityLevel{}, flows: map[*flow]*priorityLevel{},
		rated: map[string]map[*tenantFlows]*priorityLevel{}, missed: map[string]map[string]int{}, nextMS: math.MaxInt64,
	}
}

func queueLimit(name string) limitName { return limitName{storagev1.LimitOf_LIMIT_OF_QUEUE, name} }

func tenantLimit(name string) limitName { return limitName{storagev1.LimitOf_LIMIT_OF_TENANT, name} }

// pruneBucketsAt is the minimum number of fairness-key buckets at which full ones are dropped.
const pruneBucketsAt = 4096

// countRunning adds by to the running counts when a lease begins or ends. The caller must hold the lock.
func (sh *shard) countRunning(queue, tenant, key string, by int) {
	addTo(sh.limits.running.limits, queueLimit(queue), by)
	if key != "" {
		addTo(sh.limits.running.keys, keyName{queue, tenant, key}, by)
	}
}

// pick counts t as picked if the shard has any limits. The caller must hold the lock.
func (sh *shard) pick(t *taken) {
	if t.counted = len(sh.settings.limits) > 0; t.counted {
		sh.picked(t, 1)
	}
}

// decided removes t from the picked counts once its claim has a result. The caller must hold the lock.
func (sh *shard) decided(t *taken) {
	if t.counted {
		sh.picked(t, -1)
	}
}

// unpick uncounts an execution that was picked but not leased, so that work throttled because of it can continue.
// The caller must hold the lock.
func (ix *readyIndex) unpick(t *taken) {
	sh := t.level.sq.shard
	if !t.counted {
		return
	}
	sh.decided(t)
	sh.limits.changed = true
	signal(ix.wakePlanner)
	if sq := t.level.sq; sq.limitsKeys() {
		ix.updateKey(sq, allRanks, t.tenant, t.fairnessKey())
	}
}

// limitsKeys reports whether the queue has limits per fairness key. The caller must hold the lock.
func (sq *shardQueue) limitsKeys() bool {
	l := sq.shard.limitsOf(queueLimit(sq.queue.name))
	return l.GetKeyConcurrency() > 0 || l.GetKeyRate() != nil
}

func (sh *shard) picked(t *taken, by int) {
	queue, key := t.level.sq.queue.name, t.fairnessKey()
	addTo(sh.limits.picked.limits, queueLimit(queue), by)
	addTo(sh.limits.picked.limits, tenantLimit(t.tenant), by)
	addTo(sh.limits.picked.keys, keyName{queue, t.tenant, key}, by)
}

// fairnessKey extracts the fairness key from the ready key.
func (t *taken) fairnessKey() string {
	return string(t.key[len(t.level.prefix)+len(t.tenant)+1 : t.prefix-1])
}

// fairnessKey extracts the fairness key from the flow's prefix.
func (f *flow) fairnessKey(lvl *priorityLevel) string {
	return f.prefix[len(lvl.prefix)+len(f.tenant.name)+1 : len(f.prefix)-1]
}

// leaseEnded rechecks the work that was throttled because of a lease that has ended. The caller must hold the lock.
func (ix *readyIndex) leaseEnded(sh *shard, ref *fsm.LeaseRef) {
	l := sh.limitsOf(queueLimit(ref.Queue))
	if l == nil {
		return
	}
	sh.limits.changed = true
	signal(ix.wakePlanner)
	if sq := sh.queues[ref.Queue]; sq != nil && l.KeyConcurrency > 0 {
		ix.updateKey(sq, allRanks, ref.Tenant, ref.FairnessKey)
	}
}

// throttleOtherLevels is called after a pick. If the pick brought its fairness key to the limit, the key's flows in
// other levels are throttled too. Otherwise one of them would be picked, be skipped by the state machine, and be
// charged for nothing. The caller must hold the lock.
func (ix *readyIndex) throttleOtherLevels(t *taken) {
	sq := t.level.sq
	if others := sq.has &^ (1 << t.level.rank); others != 0 && sq.limitsKeys() && t.fairnessKey() != "" {
		ix.updateKey(sq, others, t.tenant, t.fairnessKey())
	}
}

// updateKey updates a fairness key's flows in the levels of mask. The caller must hold the lock.
func (ix *readyIndex) updateKey(sq *shardQueue, mask uint16, tenant, key string) {
	for ; mask != 0; mask &= mask - 1 {
		rank := bits.TrailingZeros16(mask)
		if f := sq.flow(rank, tenant, key); f != nil {
			ix.updateFlow(sq.levels[rank], f)
		}
	}
}

// applyPermits records the permits and key buckets that a log entry changed. The caller must hold the lock.
func (ix *readyIndex) applyPermits(sh *shard, effects *fsm.Effects) {
	for _, p := range effects.Permits {
		name := limitName{p.Of, p.Name}
		was := sh.limits.permits[name]
		sh.limits.permits[name] = p.Permits
		if p.Permits.Concurrency < was.GetConcurrency() || p.Permits.Parts < was.GetParts() {
			ix.permitsLowered(sh, name)
		}
	}
	for _, b := range effects.KeyBuckets {
		sh.limits.buckets[keyName{b.Queue, b.Tenant, b.Key}] = b.Bucket
	}
	if len(effects.Permits) > 0 {
		sh.limits.changed = true
		signal(ix.wakePlanner)
	}
	if len(sh.limits.buckets) > max(pruneBucketsAt, 2*sh.limits.bucketsKept) {
		ix.limiter.pruneBuckets(sh)
	}
}

// permitsLowered throttles the work for which a shard has given up permits. If it stayed on offer, no permits would be
// requested for it and its next pick would be wasted. The caller must hold the lock.
func (ix *readyIndex) permitsLowered(sh *shard, n limitName) {
	if n.of == storagev1.LimitOf_LIMIT_OF_TENANT {
		ix.updateRated(sh, n.name)
	} else if sq := sh.queues[n.name]; sq != nil {
		ix.setMask(sq, sq.has)
	}
}

// pruneBuckets drops the token buckets of fairness keys that have refilled. The caller must hold the lock.
func (lim *limiter) pruneBuckets(sh *shard) {
	nowMS := lim.host.Now()
	for name, b := range sh.limits.buckets {
		rate := sh.limitsOf(queueLimit(name.queue)).GetKeyRate()
		if rate == nil || fsm.PaceOf(rate, 1, 1).Full(b, nowMS) {
			delete(sh.limits.buckets, name)
		}
	}
	sh.limits.bucketsKept = len(sh.limits.buckets)
}

// permitsOf returns the shard's permits for the current generation (Era) of the limits, or nil if it has none yet.
// The caller must hold the lock.
func (sh *shard) permitsOf(n limitName, l *storagev1.Limits) *storagev1.Permits {
	if p := sh.limits.permits[n]; p.GetEra() == l.Era {
		return p
	}
	return nil
}

// paceOf returns the token-bucket parameters for a shard's share of a rate.
func paceOf(l *storagev1.Limits, p *storagev1.Permits) fsm.Pace {
	return fsm.PaceOf(l.Rate, p.GetParts(), fsm.RateParts(l.Rate))
}

// available returns how many more executions the shard's share of a limit allows now, and when the rate alone allows
// the next one. nextMS is nowMS if the rate is not the constraint, and math.MaxInt64 if the shard has no share of it.
// The caller must hold the lock.
func (sh *shard) available(n limitName, l *storagev1.Limits, nowMS int64) (left, nextMS int64) {
	p := sh.permitsOf(n, l)
	picked := int64(sh.limits.picked.limits[n])
	left, nextMS = math.MaxInt64, nowMS
	if l.Concurrency > 0 {
		left = int64(p.GetConcurrency()) - int64(sh.limits.running.limits[n]) - picked
	}
	if l.Rate != nil {
		pace := paceOf(l, p)
		left = min(left, pace.Left(p.GetBucket(), nowMS)-picked)
		if nextMS = math.MaxInt64; p.GetParts() > 0 {
			nextMS, _ = pace.NextMS(p.GetBucket(), nowMS, picked+1)
		}
	}
	return left, nextMS
}

// throttlesQueue reports whether the queue's limits allow no start in this shard now, and records the result. The caller must hold the lock.
func (lim *limiter) throttlesQueue(sq *shardQueue) bool {
	sh := sq.shard
	name := queueLimit(sq.queue.name)
	l := sh.limitsOf(name)
	if l == nil || l.Concurrency == 0 && l.Rate == nil {
		return false
	}
	nowMS := lim.host.Now()
	left, nextMS := sh.available(name, l, nowMS)
	if left > 0 {
		delete(sh.limits.queues, sq)
		return false
	}
	sh.limits.queues[sq] = struct{}{}
	sq.queue.throttledAt = lim.cfg.Clock()
	lim.noteThrottled(sh, name, l, nowMS, nextMS)
	return true
}

// throttlesTenant reports whether the tenant's rate allows no start now, and records the result. It also adds a tenant
// with a rate limit to limits.rated. The caller must hold the lock.
func (lim *limiter) throttlesTenant(lvl *priorityLevel, t *tenantFlows) bool {
	sh := lvl.sq.shard
	name := tenantLimit(t.name)
	l := sh.limitsOf(name)
	if l == nil {
		t.throttledMS = 0
		return false
	}
	if sh.limits.rated[t.name] == nil {
		sh.limits.rated[t.name] = map[*tenantFlows]*priorityLevel{}
	}
	sh.limits.rated[t.name][t] = lvl
	nowMS := lim.host.Now()
	left, nextMS := sh.available(name, l, nowMS)
	if left == 1 {
		if untilMS := lim.reserveStart(lvl.sq, t.name, nowMS); untilMS > nowMS {
			left, nextMS = 0, untilMS
		}
	}
	if left <= 0 || sh.limits.tenants[t] != nil || t.throttledMS == 0 {
		t.throttledMS = nowMS
	}
	if left > 0 {
		delete(sh.limits.tenants, t)
		return false
	}
	sh.limits.tenants[t] = lvl
	lim.noteThrottled(sh, name, l, nowMS, nextMS)
	return true
}

// throttlesFlow reports whether the fairness key's limits allow no start now, and records the result. The caller must hold the lock.
func (lim *limiter) throttlesFlow(lvl *priorityLevel, f *flow) bool {
	sh := lvl.sq.shard
	l := sh.limitsOf(queueLimit(lvl.sq.queue.name))
	if l == nil || l.KeyConcurrency == 0 && l.KeyRate == nil {
		return false
	}
	key := keyName{lvl.sq.queue.name, f.tenant.name, f.fairnessKey(lvl)}
	if key.key == "" {
		return false
	}
	picked := sh.limits.picked.keys[key]
	throttled := l.KeyConcurrency > 0 && sh.limits.running.keys[key]+picked >= int(l.KeyConcurrency)
	if l.KeyRate != nil {
		pace, nowMS := fsm.PaceOf(l.KeyRate, 1, 1), lim.host.Now()
		if pace.Left(sh.limits.buckets[key], nowMS) <= int64(picked) {
			nextMS, _ := pace.NextMS(sh.limits.buckets[key], nowMS, int64(picked)+1)
			sh.limits.nextMS = min(sh.limits.nextMS, nextMS)
			throttled = true
		}
	}
	if throttled || sh.limits.flows[f] != nil {
		f.throttledMS = lim.host.Now()
	}
	if throttled {
		sh.limits.flows[f] = lvl
	} else {
		delete(sh.limits.flows, f)
	}
	return throttled
}

// noteThrottled records when to recheck throttled work, and sets starved if permits from other shards could help
// sooner. That is always so for concurrency, and for a rate unless this shard has all of it. The caller must hold the lock.
func (lim *limiter) noteThrottled(sh *shard, n limitName, l *storagev1.Limits, nowMS, nextMS int64) {
	if nextMS <= nowMS || sh.permitsOf(n, l).GetParts() < fsm.RateParts(l.Rate) {
		lim.starved = true
	}
	if nextMS > nowMS {
		sh.limits.nextMS = min(sh.limits.nextMS, nextMS)
	}
}

// reoffer rechecks a shard's throttled work and offers whatever may now start. The caller must hold the lock.
func (pl *plan) reoffer(sh *shard) {
	l := &sh.limits
	if len(l.queues) > 0 {
		if pl.nowMS >= l.remindMS {
			l.changed, l.remindMS = true, pl.nowMS-pl.nowMS%remindEveryMS+remindEveryMS
		}
		pl.wakeAtMS(l.remindMS)
	}
	due := pl.nowMS >= l.nextMS
	if due || l.changed {
		l.changed = false
		if due {
			l.nextMS = math.MaxInt64
			for f, lvl := range l.flows {
				pl.d.ready.updateFlow(lvl, f)
			}
		}
		for t, lvl := range l.tenants {
			pl.d.ready.updateTenant(lvl, t)
		}
		for sq := range l.queues {
			pl.d.ready.setMask(sq, sq.has)
		}
	}
	pl.wakeAtMS(l.nextMS)
}

// clearThrottled removes the level's entries from the shard's throttled sets. The caller must hold the lock.
func (lvl *priorityLevel) clearThrottled() {
	l := &lvl.sq.shard.limits
	for _, f := range lvl.flows {
		delete(l.flows, f)
	}
	for _, t := range lvl.tenants {
		l.removeTenant(t)
	}
	delete(l.queues, lvl.sq)
}

func (l *limits) removeTenant(t *tenantFlows) {
	delete(l.tenants, t)
	if rated := l.rated[t.name]; rated != nil {
		if delete(rated, t); len(rated) == 0 {
			delete(l.rated, t.name)
			delete(l.missed, t.name)
		}
	}
}

// readPermits reads a shard's permits and the token buckets of its fairness keys.
func readPermits(rows Rows) (permits map[limitName]*storagev1.Permits, buckets map[keyName]*storagev1.Bucket) {
	permits, buckets = map[limitName]*storagev1.Permits{}, map[keyName]*storagev1.Bucket{}
	fsm.ScanPermits(rows, func(p fsm.PermitRef) bool {
		permits[limitName{p.Of, p.Name}] = p.Permits
		return true
	})
	fsm.ScanKeyBuckets(rows, func(b fsm.KeyBucketRef) bool {
		buckets[keyName{b.Queue, b.Tenant, b.Key}] = b.Bucket
		return true
	})
	return permits, buckets
}

// setLimits resets the shard's limiter state after its settings were loaded, and rechecks every flow. The caller must hold the lock.
func (ix *readyIndex) setLimits(sh *shard, permits map[limitName]*storagev1.Permits, buckets map[keyName]*storagev1.Bucket) {
	ix.limiter.reset(sh, permits, buckets)
	for _, sq := range sh.inOrder() {
		for _, lvl := range sq.levels {
			if lvl == nil {
				continue
			}
			for _, prefix := range slices.Sorted(maps.Keys(lvl.flows)) {
				ix.updateFlow(lvl, lvl.flows[prefix])
			}
		}
	}
}

// reset clears the shard's throttled sets and merges in the permits and buckets read from storage. Values that came
// from applied entries are never older, so they are kept. The caller must hold the lock.
func (lim *limiter) reset(sh *shard, permits map[limitName]*storagev1.Permits, buckets map[keyName]*storagev1.Bucket) {
	clear(sh.limits.queues)
	clear(sh.limits.tenants)
	clear(sh.limits.flows)
	clear(sh.limits.rated)
	clear(sh.limits.missed)
	maps.DeleteFunc(lim.reserved, func(tenant string, _ reservation) bool { return sh.limitsOf(tenantLimit(tenant)) == nil })
	for name, p := range permits {
		if sh.limits.permits[name] == nil {
			sh.limits.permits[name] = p
		}
	}
	for name, b := range buckets {
		if has := sh.limits.buckets[name]; has == nil || has.AtMs < b.AtMs {
			sh.limits.buckets[name] = b
		}
	}
}
