package fair

import "cmp"

// A fairness key or tenant that is at its limit can start fewer executions than its priorities are offered picks.
// Whichever priority came first after capacity was freed would get every start, and that is always the same one. Such a
// class therefore accepts a pick at any of its priorities, and uses a priority scheduler of its own to decide which one
// starts.

// maxClassMissed is the equivalent of maxMissed for a Class.
const maxClassMissed = 32

// Class schedules the priorities of one fairness key in a shard's queue, or of one tenant in a queue. It lives as
// long as one of the class's flows or accounts refers to it.
type Class struct {
	Priorities
	// waits is the mask of the ranks that had work at the last update.
	waits uint16
	// QueuePick is the queue's pick count at the tenant's last pick. Until UnsteeredUntilMS, its rate goes to any priority.
	QueuePick        uint64
	UnsteeredUntilMS int64
}

// Shared makes all ranks at which a class has work share one scheduler, reusing an existing one if possible,
// and returns it up to date. Each element of ranks points to the field that holds that rank's scheduler, or is nil if
// the class has no work at that rank.
func (l *Priorities) Shared(ranks *[Ranks]**Class) *Class {
	var own *Class
	var waits uint16
	for rank, refers := range ranks {
		if refers != nil {
			waits |= 1 << rank
			own = cmp.Or(own, *refers)
		}
	}
	if own == nil {
		own = &Class{}
	}
	if own.shares != l.shares {
		own.SetWeights(l.shares, nil)
	}
	for _, refers := range ranks {
		if refers != nil {
			*refers = own
		}
	}
	own.Change(own.waits, waits)
	own.waits = waits
	return own
}

// Take charges one pick to a rank. It caps the deficit of the other ranks at maxClassMissed picks, because they may
// have been waiting for workers rather than for the limit.
func (own *Class) Take(rank int) {
	own.Charge(rank)
	for i := range own.accounts {
		c := &own.accounts[i]
		c.pass = max(c.pass, own.root.served-min(maxClassMissed*c.step, own.root.served))
	}
}

// OfTenant returns a tenant's scheduler, which covers all shards led here.
func (l *Priorities) OfTenant(tenant string) *Class {
	var ranks [Ranks]**Class
	for rank := range l.accounts {
		if a := l.accounts[rank].children[tenant]; a != nil && a.activeChildren > 0 {
			ranks[rank] = &a.own
		}
	}
	return l.Shared(&ranks)
}
