package permits

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// One shard coordinates the limits of each queue or tenant. Its grants row says how
// much of the limit each shard may use. A raised grant counts immediately, and a
// lowered one counts at its old value until the shard confirms it. The total therefore
// never exceeds the limit, even if messages are lost or delayed. A version orders each
// shard's grants.
//
// A shard requests more when it has ready executions that it may not start. Capacity
// that a shard has not requested recently goes to the shards that have.

const (
	// demandValidMS is how long a shard's request stays valid.
	demandValidMS = 400
	// SliceMS is how long a shard keeps a raised grant when demand exceeds the limit,
	// since capacity is idle while it moves between shards. After that time, or when
	// other work is being passed over, the shard with the oldest work goes first.
	SliceMS = 1000
	// maxLimitShards bounds the shards in a row of grants.
	maxLimitShards = 4096
)

var (
	concurrency = resource{
		target: func(g *storagev1.Grant) *uint32 { return &g.Concurrency },
		held:   func(g *storagev1.Grant) *uint32 { return &g.HeldConcurrency },
		want: func(g *grants, s *storagev1.Grant, limit int64) int64 {
			if g.rated && s.Parts == 0 {
				return 0
			}
			return min(int64(s.WantConcurrency), limit)
		},
		deficitMS: (*storagev1.Grant).GetOwedConcurrencyMs,
	}
	parts = resource{
		target: func(g *storagev1.Grant) *uint32 { return &g.Parts },
		held:   func(g *storagev1.Grant) *uint32 { return &g.HeldParts },
		want: func(_ *grants, s *storagev1.Grant, limit int64) int64 {
			if s.WantParts {
				return limit
			}
			return 0
		},
		deficitMS: (*storagev1.Grant).GetOwedPartsMs,
	}
)

// Coordinator divides limits among the shards.
type Coordinator struct {
	Tx       *txn.Tx
	Settings *settings.Cache
}

// Ask records the demand and confirmations of one leader's shards, and divides the limit again.
func (co *Coordinator) Ask(c *storagev1.AskItem) result.Item {
	l := co.Settings.Limits(c.Of, c.Name)
	switch {
	case l == nil || l.Era != c.Era:
		return result.Item{Refusal: result.Refuse(result.Moved, "the limits of %q on this shard are not of generation %d", c.Name, c.Era)}
	case len(c.Shards) == 0 || len(c.Shards) > maxLimitShards || !slices.IsSorted(c.Shards):
		return result.Item{Refusal: result.Invalid("shards", "out of range or order")}
	}
	g := &grants{Grants: ReadGrants(co.Tx, c.Of, c.Name), nowMS: co.Tx.Stamp}
	if c.MapVersion < g.MapVersion {
		return result.Item{Refusal: result.Refuse(result.Moved, "the limits of %q are divided by version %d of the shard map", c.Name, g.MapVersion)}
	}
	if g.Era != c.Era {
		g.Grants = &storagev1.Grants{Era: c.Era}
	}
	if co.Tx.HasSplits() && c.MapVersion > max(g.MapVersion, 1) {
		g.MapVersion = c.MapVersion
		g.dropRetired(c.Shards)
	}
	g.join(c.Shards)
	for _, taken := range c.Taken {
		g.took(taken)
	}
	for _, want := range c.Wants {
		g.recordDemand(want, c.Wants[0].Shard)
	}
	g.yieldSlices(c.Wants)
	g.rated, g.reclaimsIdle = l.Rate != nil, co.Tx.Meta.Level >= bound.IdlePermitsLevel
	g.share(&parts, int64(RateParts(l.Rate)))
	g.share(&concurrency, int64(l.Concurrency))
	co.Tx.Put(keys.Grants(c.Of, c.Name), g)
	return result.Item{Grants: g.Grants}
}

// ReadGrants returns the grants of a queue's or tenant's limits from the shard that
// coordinates them. The result is empty if nothing has been granted.
func ReadGrants(r rows.Reader, of storagev1.LimitOf, name string) *storagev1.Grants {
	return cmp.Or(rows.Get[storagev1.Grants](r, keys.Grants(of, name)), &storagev1.Grants{})
}

// grants is a grants row while a command updates it.
type grants struct {
	*storagev1.Grants
	nowMS int64
	// rated means that there is a rate limit, so a shard without a part of the rate
	// cannot use concurrency either.
	rated bool
	// reclaimsIdle is set from bound.IdlePermitsLevel on.
	reclaimsIdle bool
}

// resource describes one of the two things that are granted: concurrency, or parts of
// a rate.
type resource struct {
	// target and held select the resource's fields in a grant: the amount granted, and
	// the most that the shard may still be using.
	target, held func(*storagev1.Grant) *uint32
	// want returns a shard's demand, up to limit.
	want func(g *grants, s *storagev1.Grant, limit int64) int64
	// deficitMS returns when the shard last reported a deficit of the resource.
	deficitMS func(*storagev1.Grant) int64
}

// dropRetired removes the grants of the shards that a newer map no longer has. A node learns of a
// split only after the seal, so such a shard starts nothing more. Its leases continue in its children,
// which join unconfirmed, so its capacity is not granted again until they have reported them.
func (g *grants) dropRetired(current []uint32) {
	g.Shards = slices.DeleteFunc(g.Shards, func(s *storagev1.Grant) bool {
		_, found := slices.BinarySearch(current, s.Shard)
		return !found
	})
}

// join adds shards that have no grant yet. Their usage is unknown until they confirm
// their first grant, which is zero.
func (g *grants) join(shards []uint32) {
	for _, id := range shards {
		at, found := slices.BinarySearchFunc(g.Shards, id, func(s *storagev1.Grant, id uint32) int { return cmp.Compare(s.Shard, id) })
		if !found {
			g.Version++
			g.Shards = slices.Insert(g.Shards, at, &storagev1.Grant{Shard: id, Version: g.Version})
		}
	}
}

// GrantOf returns a shard's grant, or nil.
func GrantOf(g *storagev1.Grants, shard uint32) *storagev1.Grant {
	at, found := slices.BinarySearchFunc(g.GetShards(), shard, func(s *storagev1.Grant, id uint32) int { return cmp.Compare(s.Shard, id) })
	if !found {
		return nil
	}
	return g.Shards[at]
}

// took records that a shard has confirmed its latest grant. From then on its maximum
// usage can only fall, so of two reports about one grant the lower is the newer.
// Reports about earlier grants are ignored.
func (g *grants) took(t *storagev1.PermitsTaken) {
	s := GrantOf(g.Grants, t.Shard)
	if s == nil || s.Version != t.Version {
		return
	}
	if s.HeldParts > t.Parts || s.Taken == 0 {
		g.NextMs = max(g.NextMs, t.NextMs)
	}
	held := t.Concurrency
	if s.Taken == t.Version {
		held = min(held, s.HeldConcurrency)
	}
	s.Taken, s.HeldConcurrency, s.HeldParts = t.Version, held, t.Parts
}

// recordDemand records a shard's demand. The first shard in a request identifies the node
// that leads them all.
func (g *grants) recordDemand(w *storagev1.Want, leader uint32) {
	s := GrantOf(g.Grants, w.Shard)
	if s == nil {
		return
	}
	s.WantConcurrency, s.WantParts, s.OldestMs, s.PassedOver = w.Concurrency, w.Parts, w.OldestMs, w.PassedOver
	s.AskedMs, s.AskedWith = g.nowMS, leader
	if w.OwedConcurrency {
		s.OwedConcurrencyMs = g.nowMS
	}
	if w.OwedParts {
		s.OwedPartsMs = g.nowMS
	}
}

// yieldSlices ends the time slices of a leader's shards if another of its shards is being
// passed over. Shards that hold a scarce limit must not block more urgent work, or
// another tenant's, just because it is in a different shard.
func (g *grants) yieldSlices(wants []*storagev1.Want) {
	if !slices.ContainsFunc(wants, func(w *storagev1.Want) bool { return w.PassedOver }) {
		return
	}
	for _, w := range wants {
		if s := GrantOf(g.Grants, w.Shard); s != nil && !w.PassedOver {
			s.SinceMs = 0
		}
	}
}

// hasDemand reports whether a shard's request is still valid.
func (g *grants) hasDemand(s *storagev1.Grant) bool {
	return s.AskedMs != 0 && g.nowMS-s.AskedMs <= demandValidMS
}

// share divides a limit among the shards. It grants nothing until every shard has
// confirmed a grant.
func (g *grants) share(r *resource, limit int64) {
	if limit == 0 || slices.ContainsFunc(g.Shards, func(s *storagev1.Grant) bool { return s.Taken == 0 }) {
		return
	}
	due := g.due(r, limit)
	g.reclaimExcess(r, limit, due)
	free := limit
	for _, s := range g.Shards {
		free -= int64(max(*r.target(s), *r.held(s)))
	}
	free = g.raise(r, free, due)
	if free > 0 && !g.anyBelowShare(r, due) {
		g.spread(r, free)
	}
}

// due returns the fair share of each shard with demand. The limit is first divided
// among all of them. Then each leader's total is divided again among its shards, the
// favoured ones first.
func (g *grants) due(r *resource, limit int64) map[uint32]int64 {
	var requesting []*storagev1.Grant
	var leaders [][]*storagev1.Grant
	for _, s := range g.Shards {
		if !g.hasDemand(s) || r.want(g, s, limit) == 0 {
			continue
		}
		at := slices.IndexFunc(leaders, func(led []*storagev1.Grant) bool { return led[0].AskedWith == s.AskedWith })
		if at < 0 {
			at, leaders = len(leaders), append(leaders, nil)
		}
		requesting, leaders[at] = append(requesting, s), append(leaders[at], s)
	}
	due := make(map[uint32]int64, len(requesting))
	g.level(r, limit, requesting, due)
	for _, led := range leaders {
		if favoured, others := g.favoured(r, led); len(favoured) > 0 {
			part := int64(0)
			for _, s := range led {
				part += due[s.Shard]
			}
			g.level(r, g.level(r, part, favoured, due), others, due)
		}
	}
	return due
}

// favoured splits a leader's shards. Those that most recently reported a deficit stay
// favoured for SliceMS, because a shard that has just caught up would otherwise fall
// behind again. Shards that are being passed over are favoured too, since they need a
// part of each limit to start anything.
func (g *grants) favoured(r *resource, led []*storagev1.Grant) (favoured, others []*storagev1.Grant) {
	lastMS := int64(0)
	for _, s := range led {
		lastMS = max(lastMS, r.deficitMS(s))
	}
	if lastMS == 0 || g.nowMS-lastMS >= SliceMS {
		return nil, led
	}
	for _, s := range led {
		if r.deficitMS(s) == lastMS || s.PassedOver {
			favoured = append(favoured, s)
		} else {
			others = append(others, s)
		}
	}
	return favoured, others
}

// level divides n among shards by max-min fairness: each gets its demand, or an equal
// share if that is less. It returns the remainder.
func (g *grants) level(r *resource, n int64, shards []*storagev1.Grant, due map[uint32]int64) (left int64) {
	slices.SortFunc(shards, func(x, y *storagev1.Grant) int { return cmp.Compare(r.want(g, x, n), r.want(g, y, n)) })
	left, level := n, int64(-1)
	for i, s := range shards {
		if even := left / int64(len(shards)-i); level < 0 && r.want(g, s, n) > even {
			level = even // the remaining shards want at least as much
		}
		due[s.Shard] = r.want(g, s, n)
		if level >= 0 {
			due[s.Shard] = level
		}
		left -= due[s.Shard]
	}
	unsatisfied := slices.DeleteFunc(slices.Clone(shards), func(s *storagev1.Grant) bool { return due[s.Shard] == r.want(g, s, n) })
	for _, s := range g.firstOf(unsatisfied, left) {
		due[s.Shard]++
		left--
	}
	return left
}

// firstOf chooses up to n shards in the order of before. Each leader gets at least its
// proportional share of n, rounded down.
func (g *grants) firstOf(shards []*storagev1.Grant, n int64) (first []*storagev1.Grant) {
	slices.SortFunc(shards, g.before)
	count, had := map[uint32]int64{}, map[uint32]int64{}
	for _, s := range shards {
		count[s.AskedWith]++
	}
	var others []*storagev1.Grant
	for _, s := range shards {
		if had[s.AskedWith]++; had[s.AskedWith] <= n*count[s.AskedWith]/int64(len(shards)) {
			first = append(first, s)
		} else {
			others = append(others, s)
		}
	}
	return append(first, others...)[:min(n, int64(len(shards)))]
}

// before orders shards by their claim to a remaining unit: first those within their
// time slice, then those being passed over, then by oldest work.
func (g *grants) before(x, y *storagev1.Grant) int {
	keeps := func(s *storagev1.Grant) int {
		if s.SinceMs != 0 && g.nowMS-s.SinceMs < SliceMS && (s.Concurrency > 0 || s.Parts > 0) {
			return 0
		}
		return 1
	}
	passedOver := func(s *storagev1.Grant) int {
		if s.PassedOver {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(keeps(x), keeps(y)), cmp.Compare(passedOver(x), passedOver(y)), cmp.Compare(x.OldestMs, y.OldestMs),
		cmp.Compare(x.Shard, y.Shard))
}

// reclaimExcess lowers grants that exceed their fair share, but only by as much as other
// shards need. Lowering the grant of a busy shard frees nothing until its executions end,
// which may take hours, so the capacity is then taken from the other shards too.
func (g *grants) reclaimExcess(r *resource, limit int64, due map[uint32]int64) {
	need := -limit
	for _, s := range g.Shards {
		need += max(int64(*r.target(s)), due[s.Shard], g.busyWith(r, s))
	}
	for _, s := range g.Shards {
		n := min(need, int64(*r.target(s))-due[s.Shard])
		if n > 0 {
			if g.busyWith(r, s) == 0 {
				need -= n
			}
			g.set(r, s, int64(*r.target(s))-n)
		}
	}
}

// busyWith returns the usage of a shard that has confirmed its grant but still exceeds it, and otherwise 0.
func (g *grants) busyWith(r *resource, s *storagev1.Grant) int64 {
	if g.reclaimsIdle && s.Taken == s.Version && *r.held(s) > *r.target(s) {
		return int64(*r.held(s))
	}
	return 0
}

// raise grants free capacity to shards below their fair share and returns the rest.
// free is negative while usage exceeds a limit that was lowered; a shard then gets
// that much less than it currently holds.
func (g *grants) raise(r *resource, free int64, due map[uint32]int64) int64 {
	for _, s := range g.Shards {
		// What the shard still holds from an earlier grant is already counted.
		has := int64(max(*r.target(s), *r.held(s)))
		n := min(due[s.Shard], has+free)
		if n > int64(*r.target(s)) {
			free -= max(0, n-has)
			g.set(r, s, n)
		}
	}
	return free
}

// anyBelowShare reports whether any shard has less than its fair share.
func (g *grants) anyBelowShare(r *resource, due map[uint32]int64) bool {
	return slices.ContainsFunc(g.Shards, func(s *storagev1.Grant) bool { return int64(*r.target(s)) < due[s.Shard] })
}

// spread distributes unrequested capacity over all shards, so that work that falls due
// later can start without waiting.
func (g *grants) spread(r *resource, free int64) {
	for i, s := range g.Shards {
		n := free / int64(len(g.Shards)-i)
		if n > 0 {
			g.set(r, s, int64(max(*r.target(s), *r.held(s)))+n)
			free -= n
		}
	}
}

// set makes a new grant.
func (g *grants) set(r *resource, s *storagev1.Grant, n int64) {
	if n > int64(*r.target(s)) {
		s.SinceMs = g.nowMS
	}
	g.Version++
	s.Version = g.Version
	*r.target(s) = uint32(n)
	*r.held(s) = max(*r.held(s), uint32(n))
}
