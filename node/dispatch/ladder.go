package dispatch

import (
	"maps"
	"math/bits"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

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

// ladder is the turns of the ten priorities. It is not to be copied.
type ladder struct {
	// turn is above the accounts of the priorities, which are classes, by urgency; turns counts all that were taken.
	turn    account
	classes [priorities]class
	shares  Shares
	turns   uint64
}

func (l *ladder) init(s Shares) {
	for rank := range l.classes {
		l.classes[rank].parent = &l.turn
	}
	l.setShares(s)
}

// change notes which ranks a place has something of, and had before.
func (l *ladder) change(had, has uint16) {
	for changed := has ^ had; changed != 0; changed &= changed - 1 {
		if c := &l.classes[bits.TrailingZeros16(changed)]; has&changed&-changed == 0 {
			c.leaveAt(l.turns)
		} else {
			c.enterAt(l.turns)
		}
	}
}

// charge takes a turn of a rank.
func (l *ladder) charge(rank int) {
	l.turns++
	l.hadTurn(rank)
	l.classes[rank].charge()
}

// class is one priority's account in a ladder.
type class struct {
	account
	// lastTurn is from which of the ladder's turns its wait for a floor is counted, see hadTurn. Turns during which it has nothing, from
	// leftAt on, do not count; those before do, however often its tenants' rates hold it back.
	lastTurn, leftAt uint64
}

func (c *class) enterAt(turn uint64) {
	if c.active == 0 {
		c.lastTurn += turn - c.leftAt
	}
	c.enter()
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
func (l *ladder) setShares(s Shares) {
	wasStrict := l.shares.Strict
	l.shares = s
	for rank := range l.classes {
		c := &l.classes[rank]
		c.step = stepOf(s.Weights[priorities-1-rank])
		if wasStrict { // passes have run apart, and nobody is owed turns for that
			c.pass = max(c.pass, c.parent.served)
		}
	}
}

// sharesOf are a queue's. Locked.
func (fq *fairQueue) sharesOf(name string) Shares {
	if s, ok := fq.shares[name]; ok {
		return s
	}
	return DefaultShares()
}

// shareTurns has queues and tenants share as they say. Locked.
func (fq *fairQueue) shareTurns(queues map[string]*queue, shares map[string]Shares, weights map[string]uint32) {
	if maps.Equal(fq.shares, shares) && maps.Equal(fq.weights, weights) {
		return
	}
	fq.shares, fq.weights = shares, weights
	for _, q := range queues {
		q.setShares(fq.sharesOf(q.name))
		for rank := range q.classes {
			for name, tenant := range q.classes[rank].children {
				tenant.weigh(weights[name])
			}
		}
	}
}

// next is the rank whose turn it is among those in mask, which is not empty.
func (l *ladder) next(mask uint16) int {
	best := bits.TrailingZeros16(mask)
	if l.shares.Strict {
		return l.nextStrict(mask, best)
	}
	for rest := mask & (mask - 1); rest != 0; rest &= rest - 1 {
		if rank := bits.TrailingZeros16(rest); l.classes[rank].pass < l.classes[best].pass {
			best = rank
		}
	}
	return best
}

// nextStrict is the most urgent rank unless another one has waited for its floor, the longest first.
func (l *ladder) nextStrict(mask uint16, best int) int {
	first, longest := best, uint64(max(l.shares.FloorEvery, 2)-1) // the turns of others between two of its own
	for rest := mask & (mask - 1); rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if last := l.classes[rank].lastTurn; l.turns >= last+longest {
			first, longest = rank, l.turns-last+1
		}
	}
	return first
}

// hadTurn notes the turn of a rank. By where permits are, and which shards are busy, a turn of a floor may come early or late: it counts as
// of when it was due.
func (l *ladder) hadTurn(rank int) {
	c, every := &l.classes[rank], uint64(0)
	if l.shares.Strict && slices.ContainsFunc(l.classes[:rank], func(other class) bool { return other.active > 0 }) {
		every = uint64(l.shares.FloorEvery)
	}
	slack := floorSlack * every
	c.lastTurn = min(max(c.lastTurn+every, l.turns-min(slack, l.turns)), l.turns+slack)
}
