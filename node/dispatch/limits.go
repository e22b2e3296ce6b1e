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

	// kept has an entry for each tenant whose next start is reserved, or was recently.
	kept map[string]keeping
	// starved is set when work is throttled for lack of permits that other shards may have. The planner clears it when it calls Config.Starved.
	starved bool
}

// limits is what is known of a shard's limits, so that what may not start is not offered: the state machine would pass it
// over. What it leases here is counted as it says, what is picked and not decided yet beside it. Guarded by Dispatcher.mu.
type limits struct {
	permits         map[limitName]*storagev1.Permits
	buckets         map[keyName]*storagev1.Bucket
	running, picked counts
	// bucketsKept is how many were left when full ones were last dropped.
	bucketsKept int
	// What is held back: queues, tenants and streams.
	queues  map[*shardQueue]struct{}
	tenants map[*tenantStreams]*band
	streams map[*stream]*band
	// nextMS is when one of them may go on, by its rate. changed: one may now.
	nextMS  int64
	changed bool
	// remindMS is when the queues are next looked at whatever has happened, see remindEveryMS.
	remindMS int64
	// rated is what the tenants that have a rate have here, held back or not, by name.
	rated map[string]map[*tenantStreams]*band
	// missed is how many turns at its rate the queues of such a tenant have missed, by tenant and queue; see kept.go.
	missed map[string]map[string]int
}

// counts are executions by what limits them. Those that run are not counted by tenant.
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

type limitName struct {
	of   storagev1.LimitOf
	name string
}

// keyName is a fairness key of a tenant in a queue.
type keyName struct{ queue, tenant, key string }

// limitsOf are those in force; nil: none. Locked.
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
		queues: map[*shardQueue]struct{}{}, tenants: map[*tenantStreams]*band{}, streams: map[*stream]*band{},
		rated: map[string]map[*tenantStreams]*band{}, missed: map[string]map[string]int{}, nextMS: math.MaxInt64,
	}
}

func queueLimit(name string) limitName { return limitName{storagev1.LimitOf_LIMIT_OF_QUEUE, name} }

func tenantLimit(name string) limitName { return limitName{storagev1.LimitOf_LIMIT_OF_TENANT, name} }

// sweepBuckets is how many fairness keys' buckets are remembered before full ones are dropped.
const sweepBuckets = 4096

// ran counts a lease that began or ended. Locked.
func (sh *shard) ran(queue, tenant, key string, by int) {
	addTo(sh.limits.running.limits, queueLimit(queue), by)
	if key != "" {
		addTo(sh.limits.running.keys, keyName{queue, tenant, key}, by)
	}
}

// pick counts what is picked, if anything is limited. Locked.
func (sh *shard) pick(t *taken) {
	if t.counted = len(sh.settings.limits) > 0; t.counted {
		sh.picked(t, 1)
	}
}

// decided takes off the counts what is leased by now. Locked.
func (sh *shard) decided(t *taken) {
	if t.counted {
		sh.picked(t, -1)
	}
}

// unpick takes off the counts what was picked and has not started: what that held back may go on. Locked.
func (ix *readyIndex) unpick(t *taken) {
	sh := t.band.sq.shard
	if !t.counted {
		return
	}
	sh.decided(t)
	sh.limits.changed = true
	signal(ix.wakePlanner)
	if sq := t.band.sq; sq.limitsKeys() {
		ix.settleKey(sq, allRanks, t.tenant, t.fairnessKey())
	}
}

// limitsKeys says whether the queue limits each fairness key. Locked.
func (sq *shardQueue) limitsKeys() bool {
	l := sq.shard.limitsOf(queueLimit(sq.queue.name))
	return l.GetKeyConcurrency() > 0 || l.GetKeyRate() != nil
}

func (sh *shard) picked(t *taken, by int) {
	queue, key := t.band.sq.queue.name, t.fairnessKey()
	addTo(sh.limits.picked.limits, queueLimit(queue), by)
	addTo(sh.limits.picked.limits, tenantLimit(t.tenant), by)
	addTo(sh.limits.picked.keys, keyName{queue, t.tenant, key}, by)
}

// fairnessKey is that of a key's stream.
func (t *taken) fairnessKey() string {
	return string(t.key[len(t.band.prefix)+len(t.tenant)+1 : t.prefix-1])
}

// fairnessKey is the stream's.
func (s *stream) fairnessKey(b *band) string {
	return s.prefix[len(b.prefix)+len(s.tenant.name)+1 : len(s.prefix)-1]
}

// freed says that a lease of a queue and key ended. Locked.
func (ix *readyIndex) freed(sh *shard, ref *fsm.LeaseRef) {
	l := sh.limitsOf(queueLimit(ref.Queue))
	if l == nil {
		return
	}
	sh.limits.changed = true
	signal(ix.wakePlanner)
	if sq := sh.queues[ref.Queue]; sq != nil && l.KeyConcurrency > 0 {
		ix.settleKey(sq, allRanks, ref.Tenant, ref.FairnessKey)
	}
}

// holdElsewhere follows a pick: if the limit of its key allows no more, what that has in other bands is held back too. It would be picked next, be
// passed over by the state machine, and have lost its turn. Locked.
func (ix *readyIndex) holdElsewhere(t *taken) {
	sq := t.band.sq
	if others := sq.has &^ (1 << t.band.rank); others != 0 && sq.limitsKeys() && t.fairnessKey() != "" {
		ix.settleKey(sq, others, t.tenant, t.fairnessKey())
	}
}

// settleKey settles a fairness key's streams in the bands of mask. Locked.
func (ix *readyIndex) settleKey(sq *shardQueue, mask uint16, tenant, key string) {
	for ; mask != 0; mask &= mask - 1 {
		rank := bits.TrailingZeros16(mask)
		if s := sq.stream(rank, tenant, key); s != nil {
			ix.settleStream(sq.bands[rank], s)
		}
	}
}

// permitted takes in what an entry changed. Locked.
func (ix *readyIndex) permitted(sh *shard, effects *fsm.Effects) {
	for _, p := range effects.Permits {
		name := limitName{p.Of, p.Name}
		was := sh.limits.permits[name]
		sh.limits.permits[name] = p.Permits
		if p.Permits.Concurrency < was.GetConcurrency() || p.Permits.Parts < was.GetParts() {
			ix.lowered(sh, name)
		}
	}
	for _, b := range effects.KeyBuckets {
		sh.limits.buckets[keyName{b.Queue, b.Tenant, b.Key}] = b.Bucket
	}
	if len(effects.Permits) > 0 {
		sh.limits.changed = true
		signal(ix.wakePlanner)
	}
	if len(sh.limits.buckets) > max(sweepBuckets, 2*sh.limits.bucketsKept) {
		ix.limiter.sweepBuckets(sh)
	}
}

// lowered holds back what a shard has given up the permits for. Left on offer it would not be asked for, and lose its next turn. Locked.
func (ix *readyIndex) lowered(sh *shard, n limitName) {
	if n.of == storagev1.LimitOf_LIMIT_OF_TENANT {
		ix.settleRated(sh, n.name)
	} else if sq := sh.queues[n.name]; sq != nil {
		ix.setMask(sq, sq.has)
	}
}

// sweepBuckets forgets the buckets of fairness keys that are full again. Locked.
func (lim *limiter) sweepBuckets(sh *shard) {
	nowMS := lim.host.Now()
	for name, b := range sh.limits.buckets {
		rate := sh.limitsOf(queueLimit(name.queue)).GetKeyRate()
		if rate == nil || fsm.PaceOf(rate, 1, 1).Full(b, nowMS) {
			delete(sh.limits.buckets, name)
		}
	}
	sh.limits.bucketsKept = len(sh.limits.buckets)
}

// permitsOf are the shard's of this era; nil: none yet. Locked.
func (sh *shard) permitsOf(n limitName, l *storagev1.Limits) *storagev1.Permits {
	if p := sh.limits.permits[n]; p.GetEra() == l.Era {
		return p
	}
	return nil
}

// paceOf is that of a shard's part of a rate.
func paceOf(l *storagev1.Limits, p *storagev1.Permits) fsm.Pace {
	return fsm.PaceOf(l.Rate, p.GetParts(), fsm.RateParts(l.Rate))
}

// left is how many more may start at once of what has a shard's part of a limit, and when one more may by its rate alone: now,
// if that holds nothing back, math.MaxInt64 if it has no part of it. Locked.
func (sh *shard) left(n limitName, l *storagev1.Limits, nowMS int64) (left, nextMS int64) {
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

// holdsQueue says whether nothing of a shard's queue may start now. Locked.
func (lim *limiter) holdsQueue(sq *shardQueue) bool {
	sh := sq.shard
	name := queueLimit(sq.queue.name)
	l := sh.limitsOf(name)
	if l == nil || l.Concurrency == 0 && l.Rate == nil {
		return false
	}
	nowMS := lim.host.Now()
	left, nextMS := sh.left(name, l, nowMS)
	if left > 0 {
		delete(sh.limits.queues, sq)
		return false
	}
	sh.limits.queues[sq] = struct{}{}
	sq.queue.heldAt = lim.cfg.Clock()
	lim.hold(sh, name, l, nowMS, nextMS)
	return true
}

// holdsTenant says whether nothing of a tenant may start now. One that has a rate is among the rated from then on. Locked.
func (lim *limiter) holdsTenant(b *band, t *tenantStreams) bool {
	sh := b.sq.shard
	name := tenantLimit(t.name)
	l := sh.limitsOf(name)
	if l == nil {
		t.heldMS = 0
		return false
	}
	if sh.limits.rated[t.name] == nil {
		sh.limits.rated[t.name] = map[*tenantStreams]*band{}
	}
	sh.limits.rated[t.name][t] = b
	nowMS := lim.host.Now()
	left, nextMS := sh.left(name, l, nowMS)
	if left == 1 {
		if untilMS := lim.keepStart(b.sq, t.name, nowMS); untilMS > nowMS {
			left, nextMS = 0, untilMS
		}
	}
	if left <= 0 || sh.limits.tenants[t] != nil || t.heldMS == 0 {
		t.heldMS = nowMS
	}
	if left > 0 {
		delete(sh.limits.tenants, t)
		return false
	}
	sh.limits.tenants[t] = b
	lim.hold(sh, name, l, nowMS, nextMS)
	return true
}

// holdsStream says whether nothing of a fairness key may start now. Locked.
func (lim *limiter) holdsStream(b *band, s *stream) bool {
	sh := b.sq.shard
	l := sh.limitsOf(queueLimit(b.sq.queue.name))
	if l == nil || l.KeyConcurrency == 0 && l.KeyRate == nil {
		return false
	}
	key := keyName{b.sq.queue.name, s.tenant.name, s.fairnessKey(b)}
	if key.key == "" {
		return false
	}
	picked := sh.limits.picked.keys[key]
	held := l.KeyConcurrency > 0 && sh.limits.running.keys[key]+picked >= int(l.KeyConcurrency)
	if l.KeyRate != nil {
		pace, nowMS := fsm.PaceOf(l.KeyRate, 1, 1), lim.host.Now()
		if pace.Left(sh.limits.buckets[key], nowMS) <= int64(picked) {
			nextMS, _ := pace.NextMS(sh.limits.buckets[key], nowMS, int64(picked)+1)
			sh.limits.nextMS = min(sh.limits.nextMS, nextMS)
			held = true
		}
	}
	if held || sh.limits.streams[s] != nil {
		s.heldMS = lim.host.Now()
	}
	if held {
		sh.limits.streams[s] = b
	} else {
		delete(sh.limits.streams, s)
	}
	return held
}

// hold notes when to look again, and whether permits that others may have would help before: for concurrency always, for a rate
// unless all of it is here. Locked.
func (lim *limiter) hold(sh *shard, n limitName, l *storagev1.Limits, nowMS, nextMS int64) {
	if nextMS <= nowMS || sh.permitsOf(n, l).GetParts() < fsm.RateParts(l.Rate) {
		lim.starved = true
	}
	if nextMS > nowMS {
		sh.limits.nextMS = min(sh.limits.nextMS, nextMS)
	}
}

// reoffer offers again what limits held back and do no longer. Locked.
func (pl *plan) reoffer(sh *shard) {
	l := &sh.limits
	if len(l.queues) > 0 {
		if pl.nowMS >= l.remindMS {
			l.changed, l.remindMS = true, pl.nowMS-pl.nowMS%remindEveryMS+remindEveryMS
		}
		pl.withinMS(l.remindMS)
	}
	due := pl.nowMS >= l.nextMS
	if due || l.changed {
		l.changed = false
		if due {
			l.nextMS = math.MaxInt64
			for s, b := range l.streams {
				pl.d.ready.settleStream(b, s)
			}
		}
		for t, b := range l.tenants {
			pl.d.ready.settleTenant(b, t)
		}
		for sq := range l.queues {
			pl.d.ready.setMask(sq, sq.has)
		}
	}
	pl.withinMS(l.nextMS)
}

// forgetHeld drops what is held back of a band. Locked.
func (b *band) forgetHeld() {
	l := &b.sq.shard.limits
	for _, s := range b.streams {
		delete(l.streams, s)
	}
	for _, t := range b.tenants {
		l.forgetTenant(t)
	}
	delete(l.queues, b.sq)
}

func (l *limits) forgetTenant(t *tenantStreams) {
	delete(l.tenants, t)
	if rated := l.rated[t.name]; rated != nil {
		if delete(rated, t); len(rated) == 0 {
			delete(l.rated, t.name)
			delete(l.missed, t.name)
		}
	}
}

// readPermits reads a shard's permits, and what fairness keys have left of their rates.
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

// setLimits takes over what was read, but for what entries have brought, which is never older, and looks at all that limits may hold back.
// Locked.
func (ix *readyIndex) setLimits(sh *shard, permits map[limitName]*storagev1.Permits, buckets map[keyName]*storagev1.Bucket) {
	ix.limiter.reset(sh, permits, buckets)
	for _, sq := range sh.inOrder() {
		for _, b := range sq.bands {
			if b == nil {
				continue
			}
			for _, prefix := range slices.Sorted(maps.Keys(b.streams)) {
				ix.settleStream(b, b.streams[prefix])
			}
		}
	}
}

// reset takes over what was read. Locked.
func (lim *limiter) reset(sh *shard, permits map[limitName]*storagev1.Permits, buckets map[keyName]*storagev1.Bucket) {
	clear(sh.limits.queues)
	clear(sh.limits.tenants)
	clear(sh.limits.streams)
	clear(sh.limits.rated)
	clear(sh.limits.missed)
	maps.DeleteFunc(lim.kept, func(tenant string, _ keeping) bool { return sh.limitsOf(tenantLimit(tenant)) == nil })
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
