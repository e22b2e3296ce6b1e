package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const ofQueueLimit = storagev1.LimitOf_LIMIT_OF_QUEUE

// crowd is a few shards with much to do in a limited queue, and the messages between them, which are lost, late and twice.
type crowd struct {
	t      *testing.T
	r      *rand.Rand
	nowMS  int64
	limits *storagev1.Limits
	shards []*crowdShard
	mail   []func()
	starts []int64
	// coordinator is the first shard or, after a split, its child.
	coordinator *crowdShard
	mapVersion  uint64
}

type crowdShard struct {
	c      *crowd
	id     uint32
	m      *Machine
	s      *memState
	index  uint64
	leases []*storagev1.Execution
}

func newCrowd(t *testing.T, seed uint64, shards int, l *storagev1.Limits) *crowd {
	c := &crowd{t: t, r: rand.New(rand.NewPCG(seed, 5)), nowMS: 1_000_000, limits: l}
	for i := range shards {
		sh := &crowdShard{c: c, id: uint32(i + 1), s: newMemState()}
		sh.m = Open(sh.id, sh.s)
		c.shards = append(c.shards, sh)
		sh.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "s"}})
		sh.apply(raiseTo(bound.MaxLevel))
		sh.apply(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: l}})
	}
	c.coordinator = c.shards[0]
	return c
}

func (sh *crowdShard) apply(cmd *storagev1.Command) result.Result {
	sh.index++
	results, _ := sh.m.Apply(sh.s, sh.index, &storagev1.Entry{Term: 1, StampMs: sh.c.nowMS, Commands: []*storagev1.Command{cmd}})
	return results[0]
}

// fill makes n executions ready.
func (sh *crowdShard) fill(n int) {
	var items []*storagev1.CreateJob
	for i := range n {
		items = append(items, &storagev1.CreateJob{
			Tenant: "t", JobId: fmt.Sprintf("j%d-%d", sh.index, i), Hash: []byte("12345678"), Schedule: &storagev1.Schedule{AtMs: sh.c.nowMS},
			Template: &storagev1.Template{Queue: "q", FairnessKey: fmt.Sprint(i % 3)},
		})
	}
	for _, item := range sh.apply(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items}}).Items {
		if item.Refusal != nil {
			sh.c.t.Fatal(item.Refusal)
		}
	}
	sh.apply(&storagev1.Command{Advance: &storagev1.Advance{Limit: 1000, Demand: []*storagev1.Demand{
		{ClaimId: "fired", Queues: []string{"q"}, Max: 1000},
	}}})
}

// claim picks up to n of what is ready.
func (sh *crowdShard) claim(n int) int {
	var picks [][]byte
	sh.s.Scan([]byte{keys.KindReady}, []byte{keys.KindReady + 1}, func(key, _ []byte) bool {
		picks = append(picks, append([]byte(nil), key...))
		return len(picks) < n
	})
	r := sh.apply(&storagev1.Command{Claim: &storagev1.Claim{ClaimId: "c", Worker: "w", LeaseMs: 10_000_000, Picks: picks}})
	sh.leases = append(sh.leases, r.Leases...)
	for range r.Leases {
		sh.c.starts = append(sh.c.starts, sh.c.nowMS)
	}
	if len(r.Leases) > 0 {
		sh.c.check()
	}
	return len(r.Leases)
}

// finish completes one lease.
func (sh *crowdShard) finish() {
	if len(sh.leases) == 0 {
		return
	}
	i := sh.c.r.IntN(len(sh.leases))
	e := sh.leases[i]
	sh.leases = append(sh.leases[:i], sh.leases[i+1:]...)
	r := sh.apply(&storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{
		{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED},
	}}})
	if r.Items[0].Refusal != nil {
		sh.c.t.Fatal(r.Items[0].Refusal)
	}
}

// askItem is what sh would use.
func (c *crowd) askItem(sh *crowdShard, taken []*storagev1.PermitsTaken) *storagev1.AskItem {
	item := &storagev1.AskItem{Of: ofQueueLimit, Name: "q", Era: c.limits.Era, MapVersion: c.mapVersion, Taken: taken, Wants: []*storagev1.Want{
		{Shard: sh.id, Concurrency: uint32(len(sh.leases)) + uint32(sh.m.Meta().Ready), Parts: sh.m.Meta().Ready > 0, OldestMs: int64(sh.id)},
	}}
	for _, other := range c.shards {
		item.Shards = append(item.Shards, other.id)
	}
	return item
}

func (c *crowd) keep(item *storagev1.AskItem) *storagev1.Grants {
	return c.coordinator.apply(&storagev1.Command{AskPermits: &storagev1.AskPermits{Items: []*storagev1.AskItem{item}}}).Items[0].Grants
}

// ask asks the first shard for what sh would use, and for another one of the same leader, either of which may be owed turns. It brings what
// came of it to all.
func (c *crowd) ask(sh *crowdShard, taken []*storagev1.PermitsTaken) {
	item := c.askItem(sh, taken)
	item.Wants = append(item.Wants, c.askItem(c.shards[c.r.IntN(len(c.shards))], nil).Wants...)
	for _, w := range item.Wants {
		w.OwedConcurrency, w.OwedParts = c.r.IntN(4) == 0, c.r.IntN(4) == 0
	}
	c.send(func() {
		g := c.keep(item)
		c.send(func() { c.bring(sh, g) })
	})
}

// agree asks and brings, without a loss, until all have taken what they were granted.
func (c *crowd) agree(sh *crowdShard) {
	var taken []*storagev1.PermitsTaken
	for range 4 {
		g := c.keep(c.askItem(sh, taken))
		taken = nil
		for i, grant := range g.Shards {
			taken = append(taken, c.shards[i].take(g, grant))
		}
	}
}

// take brings a grant to its shard.
func (sh *crowdShard) take(g *storagev1.Grants, grant *storagev1.Grant) *storagev1.PermitsTaken {
	item := &storagev1.PermitItem{
		Of: ofQueueLimit, Name: "q", Era: g.Era, Version: grant.Version, Concurrency: grant.Concurrency, Parts: grant.Parts, NextMs: g.NextMs,
	}
	return sh.apply(&storagev1.Command{SetPermits: &storagev1.SetPermits{Items: []*storagev1.PermitItem{item}}}).Items[0].Taken
}

func (c *crowd) bring(asker *crowdShard, g *storagev1.Grants) {
	for _, grant := range g.GetShards() {
		if grant.Taken == grant.Version && grant.HeldConcurrency <= grant.Concurrency {
			continue
		}
		c.send(func() {
			i := slices.IndexFunc(c.shards, func(sh *crowdShard) bool { return sh.id == grant.Shard })
			if i < 0 {
				return // the shard has been split
			}
			taken := c.shards[i].take(g, grant)
			c.send(func() { c.ask(asker, []*storagev1.PermitsTaken{taken}) })
		})
	}
}

// send lets something happen: now, later, twice or never.
func (c *crowd) send(fn func()) {
	if len(c.mail) > 200 || c.r.IntN(10) == 0 {
		return
	}
	c.mail = append(c.mail, fn)
	if c.r.IntN(10) == 0 {
		c.mail = append(c.mail, fn)
	}
}

func (c *crowd) deliver() {
	if len(c.mail) == 0 {
		return
	}
	i := c.r.IntN(len(c.mail))
	fn := c.mail[i]
	c.mail = append(c.mail[:i], c.mail[i+1:]...)
	fn()
}

func (c *crowd) leased() (n int) {
	for _, sh := range c.shards {
		n += len(sh.leases)
	}
	return n
}

// check is called when something has started: what runs when a limit is lowered may go on.
func (c *crowd) check() {
	c.t.Helper()
	if n := c.leased(); c.limits.Concurrency > 0 && n > int(c.limits.Concurrency) {
		c.t.Fatalf("%d are leased, the limit is %d", n, c.limits.Concurrency)
	}
	if r := c.limits.Rate; r != nil {
		n := 0
		for _, at := range c.starts {
			if at > c.nowMS-1000 {
				n++
			}
		}
		if perSecond := float64(r.Starts) * 1000 / float64(r.PerMs); float64(n) > max(1, 1.1*perSecond) {
			c.t.Fatalf("%d starts within a second, the rate is %g", n, perSecond)
		}
	}
}

// TestLimitsHold: whatever is lost, late or twice between shards, no more is leased in all of them than the limit, and no more
// starts than the rate; and when nothing is lost any more, all of it is used.
func TestLimitsHold(t *testing.T) {
	for _, seed := range seeds(t, 30) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			l := &storagev1.Limits{Era: 7, Concurrency: uint32(r.IntN(2) * (1 + r.IntN(30)))}
			if l.Concurrency == 0 || r.IntN(3) == 0 {
				l.Rate = &storagev1.Rate{Starts: uint32(1 + r.IntN(1+r.IntN(500))), PerMs: 1000}
			}
			c := newCrowd(t, seed, 1+r.IntN(8), l)
			busy := c.shards[:1+r.IntN(len(c.shards))]
			for _, sh := range busy {
				sh.fill(400)
			}
			for range 3000 {
				sh := busy[c.r.IntN(len(busy))]
				switch n := c.r.IntN(20); {
				case n == 0:
					c.ask(sh, nil)
				case n < 12:
					c.deliver()
				case n < 14:
					sh.claim(1 + c.r.IntN(20))
				case n < 16:
					sh.finish()
				default:
					c.nowMS += int64(c.r.IntN(20))
				}
			}
			c.settle(busy)
			for _, sh := range c.shards {
				check.Shard(sh.s, func(v check.Violation) { t.Errorf("shard %d: %+v", sh.id, v) })
				isLimited, shares := Open(sh.id, sh.s).permits.Cached()
				if wasLimited, had := sh.m.permits.Cached(); isLimited != wasLimited || shares != had {
					t.Errorf("shard %d reads other permits than it has", sh.id)
				}
			}
		})
	}
}

// settle lets all messages arrive and expects that the limit is used.
func (c *crowd) settle(busy []*crowdShard) {
	c.mail = nil
	before, began := len(c.starts), c.nowMS
	for range 200 {
		for _, sh := range busy {
			if sh.m.Meta().Ready < 100 {
				sh.fill(100)
			}
			c.agree(sh)
			sh.claim(32) // more than any concurrency limit, and than any rate allows in a round
			if c.limits.Rate != nil {
				for len(sh.leases) > 0 {
					sh.finish()
				}
			}
		}
		c.nowMS += 10
	}
	switch {
	case c.limits.Rate == nil:
		if n := c.leased(); n != int(c.limits.Concurrency) {
			c.t.Errorf("%d are leased in the end, the limit is %d", n, c.limits.Concurrency)
		}
	case c.limits.Concurrency == 0:
		seconds := float64(c.nowMS-began) / 1000
		if n, want := len(c.starts)-before, float64(c.limits.Rate.Starts)*seconds; float64(n) < want*0.85-2 {
			c.t.Errorf("%d started in %gs, the rate would allow %g", n, seconds, want)
		}
	}
}

// TestKeyLimits: a fairness key is limited within a shard, and what has none is not.
func TestKeyLimits(t *testing.T) {
	c := newCrowd(t, 1, 1, &storagev1.Limits{Era: 1, KeyConcurrency: 2})
	sh := c.shards[0]
	sh.fill(30)
	if n := sh.claim(30); n != 6 {
		t.Fatalf("%d of three keys are leased, want two each", n)
	}
	sh.finish()
	if n := sh.claim(30); n != 1 {
		t.Fatalf("%d are leased after one ended, want one", n)
	}
	c.limits.KeyConcurrency, c.limits.Era, c.limits.KeyRate = 0, 2, &storagev1.Rate{Starts: 10, PerMs: 1000}
	sh.apply(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2, Limits: c.limits}})
	if n := sh.claim(30); n != 3 {
		t.Fatalf("%d of three keys have started, want one each", n)
	}
	c.nowMS += 100
	if n := sh.claim(30); n != 3 {
		t.Fatalf("%d of three keys have started after 100 ms, want one each", n)
	}
	check.Shard(sh.s, func(v check.Violation) { t.Errorf("%+v", v) })
	sh.apply(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
		Tenant: "t", JobId: "keyless", Hash: []byte("12345678"), Schedule: &storagev1.Schedule{AtMs: c.nowMS}, Template: &storagev1.Template{Queue: "q"},
	}}}})
	sh.apply(&storagev1.Command{Advance: &storagev1.Advance{Limit: 1000}})
	if n := sh.claim(100); n != 1 {
		t.Fatalf("%d started, want the one without a key", n)
	}
	c.nowMS += 3 * 60_000
	sh.apply(&storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 1000}})
	sh.s.Scan([]byte{keys.KindPermit}, []byte{keys.KindPermit + 1}, func(key, _ []byte) bool {
		t.Errorf("row %q is left", key)
		return true
	})
}

// TestAMovedPartWaits: a part of a rate that goes from shard to shard lets nothing start sooner than it would have where it was.
func TestAMovedPartWaits(t *testing.T) {
	c := newCrowd(t, 1, 4, &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 1, PerMs: 60_000}})
	for _, sh := range c.shards {
		sh.fill(10)
	}
	for range 3 {
		for _, sh := range c.shards {
			c.agree(sh)
			sh.claim(10)
			c.nowMS += 2000 // the others have not asked for longer than that counts
		}
	}
	if n := len(c.starts); n != 1 {
		t.Errorf("%d started in 24 s, the rate is one a minute", n)
	}
	for range 50 {
		c.agree(c.shards[3])
		c.shards[3].claim(10)
		c.nowMS += 1000
	}
	if n := len(c.starts); n != 2 {
		t.Errorf("%d started in 74 s, the rate is one a minute", n)
	}
}

// TestLoweredLimit: nothing starts in any shard until less runs in all of them than a lowered limit says.
func TestLoweredLimit(t *testing.T) {
	c := newCrowd(t, 1, 2, &storagev1.Limits{Era: 1, Concurrency: 16})
	for _, sh := range c.shards {
		sh.fill(40)
	}
	for range 3 {
		for _, sh := range c.shards {
			c.agree(sh)
			sh.claim(8 - len(sh.leases))
		}
	}
	c.limits = &storagev1.Limits{Era: 2, Concurrency: 10}
	for _, sh := range c.shards {
		sh.apply(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2, Limits: c.limits}})
	}
	if n := c.leased(); n != 16 {
		t.Fatalf("%d run before, want 16", n)
	}
	for range 7 {
		c.nowMS += 500
		c.agree(c.shards[1])
		c.shards[1].claim(40)
		c.shards[1].finish()
	}
	if n := len(c.starts) - 16; n != 0 {
		t.Errorf("%d started while more ran than the limit says", n)
	}
	c.agree(c.shards[1])
	if n := c.shards[1].claim(40); n != 1 {
		t.Errorf("%d started while nine of ten ran, want one", n)
	}
}

// TestAReturnedPartWaits: a shard that gets back a part of a rate before its keeper has heard that it gave it up still knows
// what it has started.
func TestAReturnedPartWaits(t *testing.T) {
	c := newCrowd(t, 1, 1, &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 1, PerMs: 60_000}})
	sh := c.shards[0]
	sh.fill(10)
	c.agree(sh)
	sh.claim(10)
	version := rows.Get[storagev1.Permits](sh.s, keys.Permits(ofQueueLimit, "q")).Version
	for _, parts := range []uint32{0, 1} {
		c.nowMS += 100
		version++
		sh.take(&storagev1.Grants{Era: 1}, &storagev1.Grant{Version: version, Parts: parts})
	}
	sh.claim(10)
	if n := len(c.starts); n != 1 {
		t.Errorf("%d started in 200 ms, the rate is one a minute", n)
	}
}

// TestPermitsGoWhereTheRateIs: with both limits the concurrency goes to shards that have a part of the rate, or nothing could use it.
func TestPermitsGoWhereTheRateIs(t *testing.T) {
	testtier.Slow(t)
	for _, rate := range []uint32{10, 100} {
		c := newCrowd(t, uint64(rate), 8, &storagev1.Limits{Era: 1, Concurrency: 10, Rate: &storagev1.Rate{Starts: rate, PerMs: 1000}})
		for _, sh := range c.shards {
			sh.fill(50)
		}
		for range 300 {
			for _, sh := range c.shards {
				c.agree(sh)
				sh.claim(50)
			}
			c.nowMS += 20
		}
		if n := c.leased(); n != 10 {
			t.Errorf("with %d starts a second %d run after six seconds, the limit is 10", rate, n)
		}
	}
}

// deal has each leader ask for what its shards want until all have taken their grants, and returns the concurrency of each shard.
func (c *crowd) deal(leaders ...[]*storagev1.Want) (has []uint32) {
	var taken []*storagev1.PermitsTaken
	for range 4 {
		for _, wants := range leaders {
			item := c.askItem(c.shards[0], taken)
			item.Wants = wants
			g := c.keep(item)
			taken, has = nil, nil
			for i, grant := range g.Shards {
				taken, has = append(taken, c.shards[i].take(g, grant)), append(has, grant.Concurrency)
			}
		}
	}
	return has
}

// wantsOf has shards want n each.
func wantsOf(n uint32, shards ...uint32) (wants []*storagev1.Want) {
	for _, id := range shards {
		wants = append(wants, &storagev1.Want{Shard: id, Concurrency: n})
	}
	return wants
}

// A shard that is owed turns has what it wants of its leader's part, and nothing of another leader's. It keeps that for a while.
func TestWhoIsOwedHasItsLeadersPart(t *testing.T) {
	c := newCrowd(t, 1, 6, &storagev1.Limits{Era: 7, Concurrency: 12})
	here, there := wantsOf(12, 1, 2, 3), wantsOf(12, 4, 5, 6)
	for _, step := range []struct {
		name   string
		change func()
		want   []uint32
	}{
		{"nobody is owed", func() {}, []uint32{2, 2, 2, 2, 2, 2}},
		{"one is owed", func() { here[1].OwedConcurrency = true }, []uint32{0, 6, 0, 2, 2, 2}},
		{"it wants less", func() { here[1].Concurrency = 4 }, []uint32{1, 4, 1, 2, 2, 2}},
		{"it has caught up", func() { here[1].Concurrency, here[1].OwedConcurrency = 12, false }, []uint32{0, 6, 0, 2, 2, 2}},
		{"another is passed over", func() { here[2].PassedOver = true }, []uint32{0, 3, 3, 2, 2, 2}},
		{"another is owed", func() { here[2].PassedOver, here[0].OwedConcurrency = false, true }, []uint32{6, 0, 0, 2, 2, 2}},
		{"that is long ago", func() { here[0].OwedConcurrency, c.nowMS = false, c.nowMS+permits.SliceMS }, []uint32{2, 2, 2, 2, 2, 2}},
	} {
		c.nowMS += 10
		step.change()
		if has := c.deal(here, there); !slices.Equal(has, step.want) {
			t.Errorf("%s: shards have %v, want %v", step.name, has, step.want)
		}
	}
}

// The rate follows who is owed the rate, not who is owed concurrency.
func TestTheRateIsOwedByItself(t *testing.T) {
	c := newCrowd(t, 1, 2, &storagev1.Limits{Era: 7, Concurrency: 4, Rate: &storagev1.Rate{Starts: 4 * permits.StartsPerPart, PerMs: 1000}})
	wants := wantsOf(4, 1, 2)
	wants[0].Parts, wants[1].Parts, wants[1].OwedConcurrency = true, true, true
	for _, parts := range []uint32{2, 4} {
		has := c.deal(wants)
		if got := permits.GrantOf(permits.ReadGrants(c.shards[0].s, ofQueueLimit, "q"), 2).Parts; got != parts || has[1] != 4 {
			t.Errorf("it has %d parts and a concurrency of %d, want %d and 4", got, has[1], parts)
		}
		wants[1].OwedParts = true
	}
}

// Of what is too little for one each, every leader has its part, though all that is oldest waits at one.
func TestEachLeaderHasItsPart(t *testing.T) {
	c := newCrowd(t, 1, 6, &storagev1.Limits{Era: 7, Concurrency: 3})
	wants := wantsOf(3, 1, 2, 3, 4, 5, 6)
	for i, w := range wants {
		w.OldestMs = int64(i)
	}
	if has, want := c.deal(wants[:4], wants[4:]), []uint32{1, 1, 0, 0, 1, 0}; !slices.Equal(has, want) {
		t.Errorf("shards have %v, want %v", has, want)
	}
}

// Of a limit that is too little for all, shards have one each: those that were passed over first, then those where something waits
// longest, and not those with the most work.
func TestWhoHasALittle(t *testing.T) {
	c := newCrowd(t, 1, 4, &storagev1.Limits{Era: 7, Concurrency: 2})
	granted := func(wants ...*storagev1.Want) (has []uint32) {
		for i, n := range c.deal(wants) {
			if n > 0 {
				has = append(has, uint32(i+1))
			}
		}
		return has
	}
	want := func(shard, n uint32, oldestMS int64, passedOver bool) *storagev1.Want {
		return &storagev1.Want{Shard: shard, Concurrency: n, OldestMs: oldestMS, PassedOver: passedOver}
	}
	much := []*storagev1.Want{want(1, 2, 10, false), want(2, 1, 20, false), want(3, 2, 30, false), want(4, 2, 40, false)}
	if has := granted(much...); !slices.Equal(has, []uint32{1, 2}) {
		t.Fatalf("shards %v have permits, the oldest wait in 1 and 2", has)
	}
	much[0].OldestMs, much[1].OldestMs = 100, 100
	if has := granted(much...); !slices.Equal(has, []uint32{1, 2}) {
		t.Fatalf("shards %v have permits, though the time of 1 and 2 is not over", has)
	}
	much[3].PassedOver = true
	if has := granted(much...); !slices.Equal(has, []uint32{3, 4}) {
		t.Fatalf("shards %v have permits, 4 was passed over and 3 has waited longest", has)
	}
}
