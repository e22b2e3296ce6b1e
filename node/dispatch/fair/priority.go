package fair

import (
	"math/bits"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Ranks is the number of priorities. Rank 0 is the highest.
const Ranks = 10

// Shares defines how a queue's executions are shared among its priorities.
type Shares struct {
	// Weights holds the weights of priorities 0 to 9, each from 1 to 1,000.
	Weights [Ranks]uint32
	// Strict means that the highest priority goes first regardless of weights, except that every other priority with
	// work is guaranteed one pick in FloorEvery.
	Strict     bool
	FloorEvery uint32
}

// DefaultShares gives each priority about one and a half times the share of the one below.
func DefaultShares() Shares {
	return Shares{Weights: [Ranks]uint32{2, 3, 5, 7, 10, 15, 22, 33, 50, 75}}
}

// Priorities chooses among the ten priorities, by weight or strictly. It must not be copied.
type Priorities struct {
	// root is the parent of accounts, which has one account for each rank. picks counts all picks.
	root     Account
	accounts [Ranks]priorityAccount
	shares   Shares
	picks    uint64
	// span is the number of epochs that count as one.
	span uint64
}

// SetClaimSize must be called before the picks of a claim. A large claim is filled in the order of due times for several epochs, so its
// rows are read and written in the order in which they are stored. Shares then hold over a few such claims.
//
// When the span grows, a heap may place an entry too late by up to that span, until the entry is next updated.
func (l *Priorities) SetClaimSize(picks int) {
	const picksPerSpan = 200
	l.span = uint64(max(1, picks/picksPerSpan))
}

// SetWeights applies the shares of the priorities and the weights of their tenants. It must be called before any other method.
func (l *Priorities) SetWeights(s Shares, tenants map[string]uint32) {
	l.span = max(1, l.span)
	for rank := range l.accounts {
		c := &l.accounts[rank]
		c.parent, c.span, c.step = &l.root, &l.span, stepOf(s.Weights[Ranks-1-rank])
		if l.shares.Strict { // passes diverge under strict priorities, which is not a deficit
			c.pass = max(c.pass, c.parent.served)
		}
		for name, tenant := range c.children {
			tenant.weigh(tenants[name])
		}
	}
	l.shares = s
}

// Account returns the account of a rank, whose children are tenants.
func (l *Priorities) Account(rank int) *Account { return &l.accounts[rank].Account }

// Picks returns the number of picks so far.
func (l *Priorities) Picks() uint64 { return l.picks }

// IsStrict returns Shares.Strict.
func (l *Priorities) IsStrict() bool { return l.shares.Strict }

// Change records that a shard's mask of ranks with work has changed from had to has.
func (l *Priorities) Change(had, has uint16) {
	for changed := has ^ had; changed != 0; changed &= changed - 1 {
		if c := &l.accounts[bits.TrailingZeros16(changed)]; has&changed&-changed == 0 {
			c.leaveAt(l.picks)
		} else {
			c.enterAt(l.picks)
		}
	}
}

// Charge accounts for one pick of a rank.
func (l *Priorities) Charge(rank int) {
	l.picks++
	l.notePick(rank)
	l.accounts[rank].Charge()
}

// priorityAccount is the account of one priority in a Priorities.
type priorityAccount struct {
	Account
	// lastPick is the pick count from which the wait for the priority's next guaranteed pick is measured; see notePick.
	// Picks made while it has no work, which is from leftAt onward, are excluded. Earlier ones still count, however
	// often its tenants' rates throttle it.
	lastPick, leftAt uint64
}

func (c *priorityAccount) enterAt(pick uint64) {
	if c.active == 0 {
		c.lastPick += pick - c.leftAt
	}
	c.enter()
}

func (c *priorityAccount) leaveAt(pick uint64) {
	if c.leave(); c.active == 0 {
		c.leftAt = pick
	}
}

// SharesFrom converts a queue's stored priority shares. It returns the default and false if s is nil.
func SharesFrom(s *storagev1.PriorityShares) (Shares, bool) {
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

// Next returns the rank to pick next among those in mask, which must not be empty.
func (l *Priorities) Next(mask uint16) int {
	best := bits.TrailingZeros16(mask)
	if l.shares.Strict {
		return l.nextStrict(mask, best)
	}
	for rest := mask & (mask - 1); rest != 0; rest &= rest - 1 {
		if rank := bits.TrailingZeros16(rest); l.accounts[rank].pass < l.accounts[best].pass {
			best = rank
		}
	}
	return best
}

// nextStrict returns best, the most urgent rank, unless others are due their guaranteed pick. It then returns the one
// that has waited longest.
func (l *Priorities) nextStrict(mask uint16, best int) int {
	first, longest := best, uint64(max(l.shares.FloorEvery, 2)-1) // picks of other ranks between two guaranteed picks
	for rest := mask & (mask - 1); rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if last := l.accounts[rank].lastPick; l.picks >= last+longest {
			first, longest = rank, l.picks-last+1
		}
	}
	return first
}

// notePick updates a rank's lastPick. A guaranteed pick can come early or late, depending on which shards have permits
// or are busy, so it is recorded as of when it was due, within floorSlack.
func (l *Priorities) notePick(rank int) {
	c, every := &l.accounts[rank], uint64(0)
	if l.shares.Strict && slices.ContainsFunc(l.accounts[:rank], func(other priorityAccount) bool { return other.active > 0 }) {
		every = uint64(l.shares.FloorEvery)
	}
	slack := floorSlack * every
	c.lastPick = min(max(c.lastPick+every, l.picks-min(slack, l.picks)), l.picks+slack)
}
