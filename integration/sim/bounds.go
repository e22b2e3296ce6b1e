package sim

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// modelLimits is the model's cluster-wide state for checking concurrency and rate limits.
type modelLimits struct {
	// running counts the active leases of limitedQueue. freeAt is the latest version of its settings without a concurrency
	// limit that any shard has applied.
	running int
	freeAt  uint64
	paces   map[paceName]*pace
}

// shardLimits holds a shard's limit settings, indexed by ofQueue and ofTenant, and the number of active leases of each
// fairness key in limitedQueue.
type shardLimits struct {
	set     [2]setting
	running map[keyName]int
}

type setting struct {
	version uint64
	limits  *storagev1.Limits
}

type keyName struct{ tenant, key string }

// limited records whether a lease belongs to limitedQueue and limitedTenant, and the settings in force when it began.
type limited struct {
	queue, tenant bool
	key           keyName
	set           [2]setting
}

// limit records a change of limits.
func (in *entry) limit(cmd *storagev1.Command) {
	put := func(of int, version uint64, l *storagev1.Limits) {
		if at := &in.s.limits.set[of]; version > at.version {
			*at = setting{version, l}
		}
	}
	if q := cmd.PutQueue; q.GetName() == limitedQueue {
		put(ofQueue, q.Version, q.Limits)
		if q.Limits.GetConcurrency() == 0 {
			in.c.model.limits.freeAt = max(in.c.model.limits.freeAt, q.Version)
		}
	}
	if t := cmd.PutTenant; t.GetName() == limitedTenant {
		put(ofTenant, t.Version, t.Limits)
	}
}

func (in *entry) limited(e *storagev1.Execution) limited {
	return limited{
		queue: e.Template.Queue == limitedQueue, tenant: e.Tenant == limitedTenant, key: keyName{e.Tenant, e.Template.FairnessKey},
		set: in.s.limits.set,
	}
}

// began checks S7: no execution starts beyond a limit. After a limit is lowered, nothing starts while more executions are
// running than it allows. A shard that has not yet received a change applies the previous limit, while other shards may
// already have been notified that there is none.
func (in *entry) began(l *lease) {
	if l.queue {
		all, here := &in.c.model.limits, in.s.limits.running
		all.running++
		here[l.key]++
		set := l.set[ofQueue]
		if n := int(set.limits.GetConcurrency()); n > 0 && all.running > n && all.freeAt < set.version {
			in.c.fail("S7: shard %d: %d are leased of a queue of which %d may be", in.shard, all.running, n)
		}
		if n := int(set.limits.GetKeyConcurrency()); n > 0 && l.key.key != "" && here[l.key] > n {
			in.c.fail("S7: shard %d: %d are leased of key %v, of which %d may be", in.shard, here[l.key], l.key, n)
		}
		in.paced(paceName{of: ofQueue, era: set.limits.GetEra()}, set.limits.GetRate())
		if l.key.key != "" {
			in.paced(paceName{of: ofQueue, era: set.limits.GetEra(), shard: in.shard, key: l.key}, set.limits.GetKeyRate())
		}
	}
	if l.tenant {
		set := l.set[ofTenant]
		in.paced(paceName{of: ofTenant, era: set.limits.GetEra()}, set.limits.GetRate())
	}
	if l.queue && l.set[ofQueue].limits != nil || l.tenant && l.set[ofTenant].limits != nil {
		in.c.count(PermitsUsed)
	}
}

func (in *entry) ended(l *lease) {
	if l.queue {
		in.c.model.limits.running--
		in.s.limits.running[l.key]--
	}
}

// paceName identifies a rate limit: that of a queue or tenant in one generation (era) of its limits, or that of a fairness key
// in a shard.
type paceName struct {
	of    int
	era   uint64
	shard uint32
	key   keyName
}

// pace holds the sorted start times under one rate limit, taken from log timestamps. lastMS is each shard's latest start. An
// earlier timestamp, which a new leader's clock may produce, is raised to it so that it frees no capacity.
type pace struct {
	startsMS []int64
	lastMS   map[uint32]int64
}

// paced checks S7: the starts in any second do not exceed 1.1 times the rate, or the number that evenly spaced starts would
// reach.
func (in *entry) paced(name paceName, r *storagev1.Rate) {
	if r == nil {
		return
	}
	p := in.c.model.limits.paces[name]
	if p == nil {
		p = &pace{lastMS: map[uint32]int64{}}
		in.c.model.limits.paces[name] = p
	}
	at := max(in.stampMS, p.lastMS[in.shard])
	p.lastMS[in.shard] = at
	i, _ := slices.BinarySearch(p.startsMS, at)
	p.startsMS = slices.Insert(p.startsMS, i, at)
	most := int(max((int64(r.Starts)*1000+r.PerMs-1)/r.PerMs, int64(r.Starts)*1100/r.PerMs))
	first, _ := slices.BinarySearch(p.startsMS, at-999)
	for ; first <= i && first+most < len(p.startsMS); first++ {
		if p.startsMS[first+most]-p.startsMS[first] < 1000 {
			in.c.fail("S7: shard %d: %d start within %d ms under %v, at %d", in.shard, most+1, p.startsMS[first+most]-p.startsMS[first], name, at)
		}
	}
}
