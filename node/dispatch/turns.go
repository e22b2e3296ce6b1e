package dispatch

import (
	"bytes"
	"container/heap"
	"maps"
)

// Whose turn is next is decided by start-time fair queueing (Goyal, Vin, Cheng: Start-time Fair Queueing, SIGCOMM 1996), at each
// of four levels: among a poll's queues, among a queue's priorities, among a priority's tenants, and among a tenant's fairness keys.
// Each party has an account, which all shards of the node share. Queues have one in each mix, see there.

// fairQueue chooses which ready execution starts next, and holds the configured weights. The virtual times that it
// charges are kept in the accounts of each queue. Guarded by Dispatcher.mu.
type fairQueue struct {
	host Host

	// shares holds the priority shares of the queues that do not use the default.
	shares map[string]Shares
	// weights holds the tenant weights that are not 1.
	weights map[string]uint32
	// mixes schedules the queues of polls that name more than one.
	mixes mixes
}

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
	// activeChildren counts those that offer something.
	activeChildren int
	// own is the ladder of a tenant that has a rate; nil: it has needed none.
	own *ownLadder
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

// enter notes one more place that offers something.
func (a *account) enter() {
	if a.active++; a.active == 1 {
		a.pass = max(a.pass, a.parent.served)
		a.parent.activeChildren++
	}
}

// leave notes one place less. With the last one nobody is ahead of anybody.
func (a *account) leave() {
	if a.active--; a.active == 0 {
		a.parent.activeChildren--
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
		e.turn().enter()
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
