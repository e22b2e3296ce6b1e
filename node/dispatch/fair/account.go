// Package fair decides the order of picks by start-time fair queueing (Goyal, Vin, Cheng: Start-time Fair Queueing, SIGCOMM 1996).
//
// There are four tiers: a poll's queues (Mix), a queue's priorities (Priorities), a priority's tenants and a tenant's fairness keys (Heap).
// Each class has an Account, which all shards on the node share. Packages ready and polls call it. It has no clock and no lock.
//
// The package is not stable: any release may change it.
package fair

import "maps"

// Party identifies a tenant or, if Key is set, one of the tenant's fairness keys in a queue.
type Party struct{ Tenant, Queue, Key string }

// Account is the fair-queueing state of one class. Its pass is the virtual time at which its next pick starts. The
// class with the lowest pass goes next, and each pick adds pickCost divided by the class's weight. A class that becomes
// active starts no earlier than the current virtual time, so that it cannot save up credit by being idle, and it keeps
// a higher pass if it had one.
type Account struct {
	parent *Account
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
	children map[string]*Account
	pruneAt  int
	// activeChildren counts the children that offer work.
	activeChildren int
	// span points to Priorities.span of the queue.
	span *uint64
	// own is the priority scheduler of a tenant with a rate limit. It is nil until needed.
	own *Class
}

const (
	// pickCost is the virtual time that one pick costs a class of weight 1. An epoch is PicksPerEpoch picks of the
	// heaviest sibling. Tenants or keys in the same epoch count as tied, and the one with the older execution goes
	// first.
	pickCost      = 1 << 20
	PicksPerEpoch = 4
	// MaxWeight bounds weights so that pickCost divided by a weight is precise enough.
	MaxWeight = 1000
	// floorSlack is how many of its guaranteed picks a strict priority may be ahead or behind. It keeps the wait below
	// ten times the fair interval.
	floorSlack = 8
	// maxMissed bounds the missed picks that a class makes up for, because newly active classes wait while it does.
	maxMissed = 1000
	// pruneFrom is the minimum number of children at which an account prunes them.
	pruneFrom = 64
)

func stepOf(weight uint32) uint64 { return pickCost / uint64(min(max(weight, 1), MaxWeight)) }

// Child returns the named child and adds a reference to it. If it does not exist, it is created with the given weight.
func (a *Account) Child(name string, weight uint32) *Account {
	c := a.children[name]
	if c == nil {
		a.prune()
		if len(a.children) == 0 {
			a.finest = pickCost
		}
		c = &Account{parent: a, name: name, span: a.span}
		c.weigh(weight)
		if a.children == nil {
			a.children = map[string]*Account{}
		}
		a.children[name] = c
	}
	c.refs++
	return c
}

// weigh sets the account's weight.
func (a *Account) weigh(weight uint32) {
	a.step = stepOf(weight)
	a.parent.finest = min(a.parent.finest, a.step)
}

// prune deletes the unreferenced children that are not ahead of served. If every child is new and is picked only once,
// served never advances and all of them stay ahead forever. So when too many are ahead, prune first advances served to
// the highest of their passes.
func (a *Account) prune() {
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
	maps.DeleteFunc(a.children, func(_ string, c *Account) bool { return c.refs == 0 && c.pass <= a.served })
	a.pruneAt = 2 * len(a.children)
}

// Unref drops a reference.
func (a *Account) Unref() {
	if a.refs--; a.refs == 0 && a.pass <= a.parent.served {
		delete(a.parent.children, a.name)
	}
}

// enter records that the class offers work in one more shard.
func (a *Account) enter() {
	if a.active++; a.active == 1 {
		a.pass = max(a.pass, a.parent.served)
		a.parent.activeChildren++
	}
}

// leave records that the class offers work in one shard fewer. After the last one, the passes of its unreferenced
// children no longer matter and they are deleted.
func (a *Account) leave() {
	if a.active--; a.active == 0 {
		a.parent.activeChildren--
		for name, c := range a.children {
			if c.refs == 0 {
				delete(a.children, name)
			}
		}
	}
}

// Epoch returns the pass in units of PicksPerEpoch picks of the heaviest sibling, so that no weight buys a longer run
// of consecutive picks. It is rounded down to a multiple of the queue's span; see Priorities.SetClaimSize.
func (a *Account) Epoch() uint64 {
	return a.pass / (*a.span * PicksPerEpoch * a.parent.finest) * *a.span
}

// Missed returns how many of its own picks the class is behind its parent's virtual time.
func (a *Account) Missed() uint64 { return (max(a.parent.served, a.pass) - a.pass) / a.step }

// Charge accounts for one pick. Missed picks beyond maxMissed are forfeited.
func (a *Account) Charge() {
	if most := maxMissed * a.step; a.parent.served > a.pass+most {
		a.pass = a.parent.served - most
	}
	a.parent.served = max(a.parent.served, a.pass)
	a.pass += a.step
}

// Trails reports whether a is behind a sibling by more than n*PicksPerEpoch picks of the heavier of the two.
func (a *Account) Trails(b *Account, n uint64) bool {
	return a.Epoch()+n*min(a.step, b.step)/a.parent.finest < b.Epoch()
}

// IsAhead reports whether the class is ahead of its parent's virtual time.
func (a *Account) IsAhead() bool { return a.pass > a.parent.served }

// IsHeaviest reports whether no sibling has a higher weight.
func (a *Account) IsHeaviest() bool { return a.step == a.parent.finest }

// Weight returns the class's weight.
func (a *Account) Weight() int { return int(pickCost / a.step) }

// Children returns the number of child accounts.
func (a *Account) Children() int { return len(a.children) }

// Shards returns the number of shards in which the class offers work.
func (a *Account) Shards() int { return a.active }
