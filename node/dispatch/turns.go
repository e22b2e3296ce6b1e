package dispatch

import (
	"bytes"
	"container/heap"
	"maps"
	"math/bits"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Whose turn is next is decided by start-time fair queueing (Goyal, Vin, Cheng: Start-time Fair Queueing, SIGCOMM 1996), at each
// of four levels: among a poll's queues, among a queue's priorities, among a priority's tenants, and among a tenant's fairness keys.
// Each party has an account, which all shards of the node share. Queues have one in each mix, see there.

// account is one party's. Its pass is the virtual time at which its next turn begins: the party with the least goes next, and
// each turn puts it back by turnCost over its weight. One that comes anew begins at the turn that is being served, so that
// nobody saves turns up by having nothing to do, and one that left and comes again still has its pass.
type account struct {
	parent *account
	name   string
	// pass only grows. served is the pass of the children's last turn.
	pass, served uint64
	// step is what a turn costs it. finest is the least step that a child has had since there were none: as it only shrinks, laps only grow.
	step, finest uint64
	// active counts the places, one a shard, that offer something of it; refs those that know it.
	active, refs int
	// children by name: those with refs, and some that still are ahead of the last turn. sweepAt is when to look for others.
	children map[string]*account
	sweepAt  int
}

const (
	// turnCost is how far one turn puts a party of weight 1 back. Among tenants and keys, passes within the same closeTurns
	// turns of the heaviest of them count as equal, and the older goes first.
	turnCost   = 1 << 20
	closeTurns = 4
	// maxWeight bounds weights, so that turnCost over it is precise enough.
	maxWeight = 1000
	// floorSlack is how many turns of its floor a priority may be ahead or behind: it waits less than ten times its fair time.
	floorSlack = 8
	// maxMissed bounds the turns that a party makes up for, during which those who came anew wait.
	maxMissed = 1000
	// maxArrears is the same for a priority that offers nothing meanwhile. It is less, as the limit of a key may be what holds it.
	maxArrears = 32
	// sweepFrom is how many children an account has at least before it looks for needless ones.
	sweepFrom = 64
)

func stepOf(weight uint32) uint64 { return turnCost / uint64(min(max(weight, 1), maxWeight)) }

// child returns the child of that name with one more reference; a new one has the weight.
func (a *account) child(name string, weight uint32) *account {
	c := a.children[name]
	if c == nil {
		a.sweep()
		if len(a.children) == 0 {
			a.finest = turnCost
		}
		c = &account{parent: a, name: name}
		c.weigh(weight)
		if a.children == nil {
			a.children = map[string]*account{}
		}
		a.children[name] = c
	}
	c.refs++
	return c
}

// weigh gives a child its weight.
func (a *account) weigh(weight uint32) {
	a.step = stepOf(weight)
	a.parent.finest = min(a.parent.finest, a.step)
}

// sweep drops children that nobody knows and that owe nothing. Where ever new ones come for one turn each, nobody's second turn moves served, and all
// would owe for ever: if too many do, it moves on to where they are.
func (a *account) sweep() {
	if len(a.children) < max(a.sweepAt, sweepFrom) {
		return
	}
	owing, ahead := 0, a.served
	for _, c := range a.children {
		if c.refs == 0 && c.pass > a.served {
			owing, ahead = owing+1, max(ahead, c.pass)
		}
	}
	if owing >= max(sweepFrom, len(a.children)/2) {
		a.served = ahead
	}
	maps.DeleteFunc(a.children, func(_ string, c *account) bool { return c.refs == 0 && c.pass <= a.served })
	a.sweepAt = 2 * len(a.children)
}

// unrefer gives a reference back.
func (a *account) unrefer() {
	if a.refs--; a.refs == 0 && a.pass <= a.parent.served {
		delete(a.parent.children, a.name)
	}
}

// enter notes one more place that offers something. With the first it is behind by arrears at most.
func (a *account) enter(arrears uint64) {
	if a.active++; a.active == 1 {
		a.pass = max(a.pass, a.parent.served-min(arrears, a.parent.served))
	}
}

// leave notes one place less. With the last one nobody is ahead of anybody.
func (a *account) leave() {
	if a.active--; a.active == 0 {
		for name, c := range a.children {
			if c.refs == 0 {
				delete(a.children, name)
			}
		}
	}
}

// lap is a child's pass in steps of closeTurns turns of the heaviest child: no weight buys more turns in a row than these.
func (a *account) lap() uint64 { return a.pass / (closeTurns * a.parent.finest) }

// lapsOf is how many laps the heavier of two children goes in n times closeTurns turns of its own.
func lapsOf(n uint64, a, b *account) uint64 { return n * min(a.step, b.step) / a.parent.finest }

// missed is how many turns of its own it is behind the one that was served furthest.
func (a *account) missed() uint64 { return (max(a.parent.served, a.pass) - a.pass) / a.step }

// charge takes a turn. What it has missed beyond maxMissed is forgone.
func (a *account) charge() {
	if most := maxMissed * a.step; a.parent.served > a.pass+most {
		a.pass = a.parent.served - most
	}
	a.parent.served = max(a.parent.served, a.pass)
	a.pass += a.step
}

// Shares is how a queue's priorities share its turns.
type Shares struct {
	// Weights are those of priorities 0 to 9, each 1 to 1,000.
	Weights [priorities]uint32
	// Strict: the most urgent goes first, whatever its weight, but each other one that waits has one turn in FloorEvery.
	Strict     bool
	FloorEvery uint32
}

// DefaultShares gives each priority about one and a half times the share of the one below.
func DefaultShares() Shares {
	return Shares{Weights: [priorities]uint32{2, 3, 5, 7, 10, 15, 22, 33, 50, 75}}
}

// class is one priority's account in a queue.
type class struct {
	account
	// lastTurn is from which of the queue's turns its wait for a floor is counted, see hadTurn. Turns during which it has nothing, from
	// leftAt on, do not count; those before do, however often its tenants' rates hold it back.
	lastTurn, leftAt uint64
	// arrears is how far behind it may come again, for turns through which it was held, see queue.charge.
	arrears uint64
}

func (c *class) enterAt(turn uint64) {
	if c.active == 0 {
		c.lastTurn += turn - c.leftAt
	}
	c.enter(c.arrears)
}

func (c *class) leaveAt(turn uint64) {
	if c.leave(); c.active == 0 {
		c.leftAt = turn
	}
}

// sharesFrom reads a queue's settings.
func sharesFrom(s *storagev1.PriorityShares) (Shares, bool) {
	shares := DefaultShares()
	switch {
	case s == nil:
		return shares, false
	case s.Strict:
		shares.Strict, shares.FloorEvery = true, 100/min(max(s.FloorPercent, 1), 100)
	default:
		copy(shares.Weights[:], s.Weights)
	}
	return shares, true
}

// setShares puts new shares into force. Locked.
func (q *queue) setShares(s Shares) {
	wasStrict := q.shares.Strict
	q.shares = s
	for rank := range q.classes {
		c := &q.classes[rank]
		c.step = stepOf(s.Weights[priorities-1-rank])
		if wasStrict { // passes have run apart, and nobody is owed turns for that
			c.pass, c.arrears = max(c.pass, c.parent.served), 0
		}
	}
}

// sharesOf are a queue's. Locked.
func (d *Dispatcher) sharesOf(name string) Shares {
	if s, ok := d.shares[name]; ok {
		return s
	}
	return DefaultShares()
}

// shareTurns has queues and tenants share as they say. Locked.
func (d *Dispatcher) shareTurns(shares map[string]Shares, weights map[string]uint32) {
	if maps.Equal(d.shares, shares) && maps.Equal(d.weights, weights) {
		return
	}
	d.shares, d.weights = shares, weights
	for _, q := range d.queues {
		q.setShares(d.sharesOf(q.name))
		for rank := range q.classes {
			for name, tenant := range q.classes[rank].children {
				tenant.weigh(weights[name])
			}
		}
	}
}

// next is the rank whose turn it is among those in mask, which is not empty.
func (q *queue) next(mask uint16) int {
	best := bits.TrailingZeros16(mask)
	if q.shares.Strict {
		return q.nextStrict(mask, best)
	}
	for rest := mask & (mask - 1); rest != 0; rest &= rest - 1 {
		if rank := bits.TrailingZeros16(rest); q.classes[rank].pass < q.classes[best].pass {
			best = rank
		}
	}
	return best
}

// nextStrict is the most urgent rank unless another one has waited for its floor, the longest first.
func (q *queue) nextStrict(mask uint16, best int) int {
	first, longest := best, uint64(max(q.shares.FloorEvery, 2)-1) // the turns of others between two of its own
	for rest := mask & (mask - 1); rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if last := q.classes[rank].lastTurn; q.turns >= last+longest {
			first, longest = rank, q.turns-last+1
		}
	}
	return first
}

// hadTurn notes the turn of a rank. By where permits are, and which shards are busy, a turn of a floor may come early or late: it counts as
// of when it was due.
func (q *queue) hadTurn(rank int, absent uint16) {
	c, every := &q.classes[rank], uint64(0)
	if q.shares.Strict && (bits.TrailingZeros16(absent) < rank || slices.ContainsFunc(q.classes[:rank], func(other class) bool { return other.active > 0 })) {
		every = uint64(q.shares.FloorEvery)
	}
	slack := floorSlack * every
	c.lastTurn = min(max(c.lastTurn+every, q.turns-min(slack, q.turns)), q.turns+slack)
}

// setMask notes which bands of a shard's queue have something; it is offered unless a limit holds all of it back. A priority that the
// limit holds back waits all the same, and is owed the turns that it misses. Locked.
func (d *Dispatcher) setMask(sq *shardQueue, mask uint16) {
	q := sq.queue
	for changed := mask ^ sq.has; changed != 0; changed &= changed - 1 {
		if c := &q.classes[bits.TrailingZeros16(changed)]; mask&changed&-changed == 0 {
			c.leaveAt(q.turns)
		} else {
			c.enterAt(q.turns)
		}
	}
	switch sq.has = mask; {
	case mask == 0:
		delete(sq.shard.limits.queues, sq)
	case d.holdsQueue(sq):
		mask = 0
	}
	sq.mask = mask
	d.offer(sq)
}

// charge takes a turn of the stream's key, tenant and priority. Locked.
func (b *band) charge(s *stream) {
	q, absent := b.sq.queue, uint16(0)
	if b.sq.shard.limitsOf(tenantLimit(s.tenant.name)) != nil {
		absent = q.absentRanks(s.tenant.name)
	}
	q.charge(b.rank, absent)
	s.taken++
	s.tenant.taken++
	s.key.charge()
	s.tenant.turns.charge()
}

// absentRanks are those that offer nothing though a tenant has something of them.
func (q *queue) absentRanks(tenant string) (mask uint16) {
	for rank := range q.classes {
		if c := &q.classes[rank]; c.active == 0 && c.children[tenant] != nil && c.children[tenant].refs > 0 {
			mask |= 1 << rank
		}
	}
	return mask
}

// charge takes a turn of a rank. The absent ones wait for the rate of the tenant whose turn it is, in shards without a part of it: this turn counts
// for them as if they offered something, unlike those of other tenants.
func (q *queue) charge(rank int, absent uint16) {
	c, served := &q.classes[rank], q.turn.served
	q.turns++
	q.hadTurn(rank, absent)
	c.charge()
	c.arrears -= min(c.arrears, c.step)
	for ; absent != 0; absent &= absent - 1 {
		other := &q.classes[bits.TrailingZeros16(absent)]
		other.leftAt++
		other.arrears = min(other.arrears+q.turn.served-served, maxArrears*other.step)
	}
}

// place is where something stands in a turnHeap: its lap as the heap knows it, which may be behind the account's.
type place struct {
	lap uint64
	// nominal is of its oldest key when it was settled: most comparisons end here, without a walk to that key.
	nominal int64
	at      int
}

func (p *place) seat() *place { return p }

// waiting is what stands in a turnHeap.
type waiting interface {
	comparable
	seat() *place
	// turn is its account.
	turn() *account
	// oldest is its first key.
	oldest() *item
}

// settle puts e where it belongs in the heap after its keys or its pass changed; empty: it has none.
func (h *turnHeap[T]) settle(e T, empty bool) {
	p := e.seat()
	switch {
	case empty && p.at >= 0:
		heap.Remove(h, p.at)
		e.turn().leave()
	case !empty && p.at < 0:
		e.turn().enter(0)
		p.lap, p.nominal = e.turn().lap(), e.oldest().nominal
		heap.Push(h, e)
	case !empty:
		p.lap, p.nominal = e.turn().lap(), e.oldest().nominal
		heap.Fix(h, p.at)
	}
}

// first is whose turn it is; there must be one.
func (h turnHeap[T]) first() T {
	for {
		e := h[0]
		p := e.seat()
		if lap := e.turn().lap(); p.lap != lap {
			p.lap = lap
			heap.Fix(&h, 0)
			continue
		}
		return e
	}
}

func (i *item) before(other *item) bool {
	return i.nominal < other.nominal || i.nominal == other.nominal && bytes.Compare(i.key, other.key) < 0
}

func (t *tenantStreams) turn() *account { return t.turns }
func (t *tenantStreams) oldest() *item  { return t.offers[0].oldest() }
func (s *stream) turn() *account        { return s.key }
func (s *stream) oldest() *item         { return &s.items[0] }

// turnHeap orders by lap, then by the nominal time of what is first. As other shards move the laps, always up, the top is to
// be asked for by first.
type turnHeap[T waiting] []T

func (h turnHeap[T]) Len() int { return len(h) }
func (h turnHeap[T]) Less(i, j int) bool {
	a, b := h[i].seat(), h[j].seat()
	if a.lap != b.lap {
		return a.lap < b.lap
	}
	if a.nominal != b.nominal {
		return a.nominal < b.nominal
	}
	return h[i].oldest().before(h[j].oldest())
}
func (h turnHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].seat().at, h[j].seat().at = i, j
}
func (h *turnHeap[T]) Push(x any) {
	e := x.(T)
	e.seat().at = len(*h)
	*h = append(*h, e)
}
func (h *turnHeap[T]) Pop() any {
	var none T
	old := *h
	e := old[len(old)-1]
	old[len(old)-1] = none
	*h = old[:len(old)-1]
	e.seat().at = -1
	return e
}
