package fsm

import (
	"cmp"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// One shard keeps the limits of a queue or tenant: its rows say what each shard may have at most. A grant that is lowered
// counts in full until that shard is known to have taken it, and one that is raised counts at once, so that what all shards may
// have never is more than the limit, whatever is lost or comes late on the way: a version orders the grants of a shard.
//
// Shards ask when something waits that they may not start. What a shard has not asked for lately is given to those that ask.

const (
	// askedForMS is for how long what a shard asked for counts.
	askedForMS = 400
	// SliceMS is how long a shard keeps what it got last when there is too little for all that ask, as each move leaves it unused
	// for a while. After it, or when something else is passed over, what waits longest goes first.
	SliceMS = 1000
	// maxLimitShards bounds the shards in a row of grants.
	maxLimitShards = 4096
)

func (a *apply) askPermits(c *storagev1.AskPermits) Result {
	if len(c.Items) > MaxBatch {
		return Result{Refusal: refuseField("items", "more than %d", MaxBatch)}
	}
	items := make([]Item, len(c.Items))
	for i, item := range c.Items {
		items[i] = a.ask(item)
	}
	return Result{Items: items}
}

func (a *apply) ask(c *storagev1.AskItem) Item {
	n := limitName{c.Of, c.Name}
	l := a.m.limitsOf(n)
	switch {
	case l == nil || l.Era != c.Era:
		return Item{Refusal: refuse(Moved, "the limits of %q on this shard are not of generation %d", c.Name, c.Era)}
	case len(c.Shards) == 0 || len(c.Shards) > maxLimitShards || !slices.IsSorted(c.Shards):
		return Item{Refusal: refuseField("shards", "out of range or order")}
	}
	g := &grants{Grants: ReadGrants(a.s, c.Of, c.Name), nowMS: a.stamp}
	if g.Era != c.Era {
		g.Grants = &storagev1.Grants{Era: c.Era}
	}
	g.join(c.Shards)
	for _, taken := range c.Taken {
		g.took(taken)
	}
	for _, want := range c.Wants {
		g.wanted(want, c.Wants[0].Shard)
	}
	g.giveWay(c.Wants)
	g.rated = l.Rate != nil
	g.share(&parts, int64(RateParts(l.Rate)))
	g.share(&concurrency, int64(l.Concurrency))
	a.s.Set(GrantsKey(c.Of, c.Name), mustEncode(g.MarshalVT()))
	return Item{Grants: g.Grants}
}

// ReadGrants reads what was granted of a queue's or tenant's limits, in the shard that keeps them. Nothing granted yet is an
// empty answer.
func ReadGrants(r Reader, of storagev1.LimitOf, name string) *storagev1.Grants {
	g := &storagev1.Grants{}
	key := GrantsKey(of, name)
	if value, ok := r.Get(key); ok {
		mustDecode(key, value, g.UnmarshalVT)
	}
	return g
}

// grants is a row of them while it is decided on.
type grants struct {
	*storagev1.Grants
	nowMS int64
	// rated: there is a rate, without a part of which a shard can use no more concurrency.
	rated bool
}

// resource is one of the two things that are granted.
type resource struct {
	// target and held are its fields of a grant: what the shard is to have, and the most it may have.
	target, held func(*storagev1.Grant) *uint32
	// want is how much a shard would use of limit.
	want func(g *grants, s *storagev1.Grant, limit int64) int64
	// owedMS is when a shard was last owed it.
	owedMS func(*storagev1.Grant) int64
}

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
		owedMS: (*storagev1.Grant).GetOwedConcurrencyMs,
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
		owedMS: (*storagev1.Grant).GetOwedPartsMs,
	}
)

// join adds the shards that have no grant yet: they may have anything until they have taken their first, which is nothing.
func (g *grants) join(shards []uint32) {
	for _, id := range shards {
		at, found := slices.BinarySearchFunc(g.Shards, id, func(s *storagev1.Grant, id uint32) int { return cmp.Compare(s.Shard, id) })
		if !found {
			g.Version++
			g.Shards = slices.Insert(g.Shards, at, &storagev1.Grant{Shard: id, Version: g.Version})
		}
	}
}

// GrantOf is a shard's grant; nil: it has none.
func GrantOf(g *storagev1.Grants, shard uint32) *storagev1.Grant {
	at, found := slices.BinarySearchFunc(g.GetShards(), shard, func(s *storagev1.Grant, id uint32) int { return cmp.Compare(s.Shard, id) })
	if !found {
		return nil
	}
	return g.Shards[at]
}

// took notes that a shard has taken its last grant: what it may have at most only falls since, so that of two words about one
// grant the lesser is the later. A word about an earlier grant says nothing any more.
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

// wanted notes what a shard asked for. The first shard of an asking stands for its leader.
func (g *grants) wanted(w *storagev1.Want, leader uint32) {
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

// giveWay ends the time of a leader's shards if another one of the same leader is passed over: those that have little of a limit
// are not to keep out what is more urgent, or another tenant's, because it is elsewhere.
func (g *grants) giveWay(wants []*storagev1.Want) {
	if !slices.ContainsFunc(wants, func(w *storagev1.Want) bool { return w.PassedOver }) {
		return
	}
	for _, w := range wants {
		if s := GrantOf(g.Grants, w.Shard); s != nil && !w.PassedOver {
			s.SinceMs = 0
		}
	}
}

// asks says whether what a shard asked for still counts.
func (g *grants) asks(s *storagev1.Grant) bool {
	return s.AskedMs != 0 && g.nowMS-s.AskedMs <= askedForMS
}

// share decides what each shard is to have of a limit. Nothing is granted before it is known of all what they may have.
func (g *grants) share(r *resource, limit int64) {
	if limit == 0 || slices.ContainsFunc(g.Shards, func(s *storagev1.Grant) bool { return s.Taken == 0 }) {
		return
	}
	due := g.due(r, limit)
	g.takeBack(r, limit, due)
	free := limit
	for _, s := range g.Shards {
		free -= int64(max(*r.target(s), *r.held(s)))
	}
	free = g.raise(r, free, due)
	if free > 0 && !g.lacks(r, due) {
		g.spread(r, free)
	}
}

// due is what those that ask are to have. It is levelled among all of them; then what the shards of each leader have together is dealt again, to the
// favoured first.
func (g *grants) due(r *resource, limit int64) map[uint32]int64 {
	var asking []*storagev1.Grant
	var leaders [][]*storagev1.Grant
	for _, s := range g.Shards {
		if !g.asks(s) || r.want(g, s, limit) == 0 {
			continue
		}
		at := slices.IndexFunc(leaders, func(led []*storagev1.Grant) bool { return led[0].AskedWith == s.AskedWith })
		if at < 0 {
			at, leaders = len(leaders), append(leaders, nil)
		}
		asking, leaders[at] = append(asking, s), append(leaders[at], s)
	}
	due := make(map[uint32]int64, len(asking))
	g.level(r, limit, asking, due)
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

// favoured are those of a leader's shards that were last owed turns, for SliceMS from then on: who has just caught up would fall behind
// again at once. With them go those that are passed over, which could start nothing without a part of each limit.
func (g *grants) favoured(r *resource, led []*storagev1.Grant) (favoured, others []*storagev1.Grant) {
	lastMS := int64(0)
	for _, s := range led {
		lastMS = max(lastMS, r.owedMS(s))
	}
	if lastMS == 0 || g.nowMS-lastMS >= SliceMS {
		return nil, led
	}
	for _, s := range led {
		if r.owedMS(s) == lastMS || s.PassedOver {
			favoured = append(favoured, s)
		} else {
			others = append(others, s)
		}
	}
	return favoured, others
}

// level sets what shards are due of n: as much as they want, and where that is more than there is, all the same. It returns what is left.
func (g *grants) level(r *resource, n int64, shards []*storagev1.Grant, due map[uint32]int64) (left int64) {
	slices.SortFunc(shards, func(x, y *storagev1.Grant) int { return cmp.Compare(r.want(g, x, n), r.want(g, y, n)) })
	left, level := n, int64(-1)
	for i, s := range shards {
		if even := left / int64(len(shards)-i); level < 0 && r.want(g, s, n) > even {
			level = even // the others want no less
		}
		due[s.Shard] = r.want(g, s, n)
		if level >= 0 {
			due[s.Shard] = level
		}
		left -= due[s.Shard]
	}
	lacking := slices.DeleteFunc(slices.Clone(shards), func(s *storagev1.Grant) bool { return due[s.Shard] == r.want(g, s, n) })
	for _, s := range g.firstOf(lacking, left) {
		due[s.Shard]++
		left--
	}
	return left
}

// firstOf chooses n of the shards, or all, by before. Each leader has its part of n among them at least, rounded down.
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

// before orders shards by who is to have one more: those whose time is not over, those that were passed over, then by what waits
// longest.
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
	return cmp.Or(cmp.Compare(keeps(x), keeps(y)), cmp.Compare(passedOver(x), passedOver(y)), cmp.Compare(x.OldestMs, y.OldestMs), cmp.Compare(x.Shard, y.Shard))
}

// takeBack lowers the grants of shards that have more than they are due, as far as others lack something.
func (g *grants) takeBack(r *resource, limit int64, due map[uint32]int64) {
	need := -limit
	for _, s := range g.Shards {
		need += max(int64(*r.target(s)), due[s.Shard])
	}
	for _, s := range g.Shards {
		n := min(need, int64(*r.target(s))-due[s.Shard])
		if n > 0 {
			g.set(r, s, int64(*r.target(s))-n)
			need -= n
		}
	}
}

// raise grants what is free to those that are due more, and returns what is left. Free is less than nothing while more runs than a
// limit that was lowered: then a shard gets so much less than what it still holds.
func (g *grants) raise(r *resource, free int64, due map[uint32]int64) int64 {
	for _, s := range g.Shards {
		// What it still holds of an earlier grant is counted already.
		has := int64(max(*r.target(s), *r.held(s)))
		n := min(due[s.Shard], has+free)
		if n > int64(*r.target(s)) {
			free -= max(0, n-has)
			g.set(r, s, n)
		}
	}
	return free
}

// lacks says whether somebody has less than it is due.
func (g *grants) lacks(r *resource, due map[uint32]int64) bool {
	return slices.ContainsFunc(g.Shards, func(s *storagev1.Grant) bool { return int64(*r.target(s)) < due[s.Shard] })
}

// spread grants all what nobody asks for, so that what falls due later finds it.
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
