package dispatch

import (
	"bytes"
	"container/heap"
	"maps"
)

// The order of picks is decided by start-time fair queueing (Goyal, Vin, Cheng: Start-time Fair Queueing, SIGCOMM 1996)
// at four tiers: among a poll's queues, a queue's priorities, a priority's tenants, and a tenant's fairness keys. Each
// class has an account, which all shards on the node share. Queues are accounted for separately in each mix.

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

// account is the fair-queueing state of one class. Its pass is the virtual time at which its next pick starts. The
// class with the lowest pass goes next, and each pick adds pickCost divided by the class's weight. A class that becomes
// active starts no earlier than the current virtual time, so that it cannot save up credit by being idle, and it keeps
// a higher pass if it had one.
type account struct {
	parent *account
	name   string
	// pass never decreases. served is the children's virtual time: the highest pass at which one of them was picked.
	pass, served uint64
	// step is the cost of one pick. finest is the smallest step of any child since the account last had no children. It
	// only shrinks, so epochs only grow.
	step, finest uint64
	// active counts the shards in which the class offers work. refs counts those that have it in memory.
	active, refs int
	// children holds, by name, the children that are referenced and some that are not but are still ahead of served.
	// pruneAt is the size at which prune next runs.
	children map[string]*account
	pruneAt  int
	// activeChildren counts the children that offer work.
	activeChildren int
	// own is the priority scheduler of a tenant with a rate limit. It is nil until needed.
	own *classScheduler
}

const (
	// pickCost is the virtual time that one pick costs a class of weight 1. An epoch is picksPerEpoch picks of the
	// heaviest sibling. Tenants or keys in the same epoch count as tied, and the one with the older execution goes
	// first.
	pickCost      = 1 << 20
	picksPerEpoch = 4
	// maxWeight bounds weights so that pickCost divided by a weight is precise enough.
	maxWeight = 1000
	// floorSlack is how many of its guaranteed picks a strict priority may be ahead or behind. It keeps the wait below
	// ten times the fair interval.
	floorSlack = 8
	// maxMissed bounds the missed picks that a class makes up for, because newly active classes wait while it does.
	maxMissed = 1000
	// pruneFrom is the minimum number of children at which an account prunes them.
	pruneFrom = 64
)

func stepOf(weight uint32) uint64 { return pickCost / uint64(min(max(weight, 1), maxWeight)) }

// child returns the named child and adds a reference to it. If it does not exist, it is created with the given weight.
func (a *account) child(name string, weight uint32) *account {
	c := a.children[name]
	if c == nil {
		a.prune()
		if len(a.children) == 0 {
			a.finest = pickCost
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

// weigh sets the account's weight.
func (a *account) weigh(weight uint32) {
	a.step = stepOf(weight)
	a.parent.finest = min(a.parent.finest, a.step)
}

// prune deletes the unreferenced children that are not ahead of served. If every child is new and is picked only once,
// served never advances and all of them stay ahead forever. So when too many are ahead, prune first advances served to
// the highest of their passes.
func (a *account) prune() {
	if len(a.children) < max(a.pruneAt, pruneFrom) {
		return
	}
	inDebt, ahead := 0, a.served
	for _, c := range a.children {
		if c.refs == 0 && c.pass > a.served {
			inDebt, ahead = inDebt+1, max(ahead, c.pass)
		}
	}
	if inDebt >= max(pruneFrom, len(a.children)/2) {
		a.served = ahead
	}
	maps.DeleteFunc(a.children, func(_ string, c *account) bool { return c.refs == 0 && c.pass <= a.served })
	a.pruneAt = 2 * len(a.children)
}

// unref drops a reference.
func (a *account) unref() {
	if a.refs--; a.refs == 0 && a.pass <= a.parent.served {
		delete(a.parent.children, a.name)
	}
}

// enter records that the class offers work in one more shard.
func (a *account) enter() {
	if a.active++; a.active == 1 {
		a.pass = max(a.pass, a.parent.served)
		a.parent.activeChildren++
	}
}

// leave records that the class offers work in one shard fewer. After the last one, the passes of its unreferenced
// children no longer matter and they are deleted.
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

// epoch returns the pass in units of picksPerEpoch picks of the heaviest sibling, so that no weight buys a longer run
// of consecutive picks.
func (a *account) epoch() uint64 { return a.pass / (picksPerEpoch * a.parent.finest) }

// epochsOf returns how many epochs the heavier of two siblings advances in n*picksPerEpoch of its own picks.
func epochsOf(n uint64, a, b *account) uint64 { return n * min(a.step, b.step) / a.parent.finest }

// missed returns how many of its own picks the class is behind its parent's virtual time.
func (a *account) missed() uint64 { return (max(a.parent.served, a.pass) - a.pass) / a.step }

// charge accounts for one pick. Missed picks beyond maxMissed are forfeited.
func (a *account) charge() {
	if most := maxMissed * a.step; a.parent.served > a.pass+most {
		a.pass = a.parent.served - most
	}
	a.parent.served = max(a.parent.served, a.pass)
	a.pass += a.step
}

// heapSlot holds an entry's sort key and its index in a fairHeap, which is -1 while it is not in the heap. The cached
// epoch may lag behind the account's.
type heapSlot struct {
	epoch uint64
	// nominal caches the nominal time of the entry's next key as of the last update. It decides most comparisons.
	nominal int64
	at      int
}

func (p *heapSlot) slot() *heapSlot { return p }

// heapEntry is an element of a fairHeap: a tenant or a flow.
type heapEntry interface {
	comparable
	slot() *heapSlot
	// account returns the entry's account.
	account() *account
	// oldest returns the entry's next key.
	oldest() *item
}

// update inserts or repositions e after its keys or its pass changed. If empty is true, it removes e instead.
func (h *fairHeap[T]) update(e T, empty bool) {
	p := e.slot()
	switch {
	case empty && p.at >= 0:
		heap.Remove(h, p.at)
		e.account().leave()
	case !empty && p.at < 0:
		e.account().enter()
		p.epoch, p.nominal = e.account().epoch(), e.oldest().nominal
		heap.Push(h, e)
	case !empty:
		p.epoch, p.nominal = e.account().epoch(), e.oldest().nominal
		heap.Fix(h, p.at)
	}
}

// first returns the entry to pick next. The heap must not be empty.
func (h *fairHeap[T]) first() T {
	for {
		e := (*h)[0]
		p := e.slot()
		if epoch := e.account().epoch(); p.epoch != epoch {
			p.epoch = epoch
			heap.Fix(h, 0)
			continue
		}
		return e
	}
}

func (i *item) before(other *item) bool {
	return i.nominal < other.nominal || i.nominal == other.nominal && bytes.Compare(i.key, other.key) < 0
}

func (t *tenantFlows) account() *account { return t.acct }
func (t *tenantFlows) oldest() *item     { return t.offers[0].oldest() }
func (f *flow) account() *account        { return f.key }
func (f *flow) oldest() *item            { return &f.items[0] }

// fairHeap orders entries by epoch and then by the nominal time of their next key. Picks in other shards raise epochs
// without updating this heap, so use first to read the top.
type fairHeap[T heapEntry] []T

func (h fairHeap[T]) Len() int { return len(h) }
func (h fairHeap[T]) Less(i, j int) bool {
	a, b := h[i].slot(), h[j].slot()
	if a.epoch != b.epoch {
		return a.epoch < b.epoch
	}
	if a.nominal != b.nominal {
		return a.nominal < b.nominal
	}
	return h[i].oldest().before(h[j].oldest())
}
func (h fairHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].slot().at, h[j].slot().at = i, j
}
func (h *fairHeap[T]) Push(x any) {
	e := x.(T)
	e.slot().at = len(*h)
	*h = append(*h, e)
}
func (h *fairHeap[T]) Pop() any {
	var none T
	old := *h
	e := old[len(old)-1]
	old[len(old)-1] = none
	*h = old[:len(old)-1]
	e.slot().at = -1
	return e
}
