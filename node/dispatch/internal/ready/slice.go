package ready

import (
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

// Access says what the current plan can do in a shard.
type Access struct {
	// IsOpen means that the plan can add picks, and HasEntry that the shard gets a log entry whatever the plan does.
	IsOpen, HasEntry bool
	// BusySince is when the shard's round began, or zero if it has none.
	BusySince time.Time
	// NowMS is the host's time of the plan.
	NowMS int64
}

// Slice is a run of consecutive picks from one shardQueue for one poll. Exact fair order would switch shards after
// almost every pick, and each shard costs a command, so a slice may run slightly ahead of that order.
type Slice struct {
	alarm *timing.Alarm
	sq    *shardQueue
	// open is the mask of the queue's levels that offer work in any shard open to this plan. rank is the level of the
	// next pick.
	open  uint16
	rank  int
	taken int
}

const (
	// sliceCheckEvery is the number of picks between checks of whether a tenant in another shard should go first.
	sliceCheckEvery = 16
	// aheadEpochs is how far a tenant may get ahead of one whose work is all in busy shards. A smaller lead is not
	// worth waiting for.
	aheadEpochs = 16
	// neverByAge is an age difference that is never exceeded, so that only epochs are compared.
	neverByAge = math.MaxInt64
	// A job may go before an older one of another shard that is later by at most 1/latenessDivisor of its own lateness, or by
	// timing.OlderMS. So the picks of a backlog come in long runs from one shard, whose rows are read together.
	latenessDivisor = 8
	// sliceEpochs is how far a tenant or a key may get ahead within a slice.
	sliceEpochs = sliceCheckEvery / fair.PicksPerEpoch
)

// OpenRanks returns the mask of q's levels that offer work in the shards open to this plan.
func (q *Queue) OpenRanks() (mask uint16) {
	for _, sq := range q.offers {
		if sq.shard.Access.IsOpen {
			mask |= sq.mask
		}
	}
	return mask
}

// Slice chooses the level and shard of the queue's next picks, for a poll of the given size. open is the result of OpenRanks, and must
// not be 0. It returns false if the queue should wait for a busy shard instead.
func (q *Queue) Slice(open uint16, pollSize int, a *timing.Alarm) (Slice, bool) {
	q.order.SetClaimSize(pollSize)
	s := Slice{alarm: a, open: open, rank: q.order.Next(open)}
	var next *tenantFlows
	for _, sq := range q.offers {
		if sq.mask&(1<<s.rank) == 0 || !sq.shard.Access.IsOpen {
			continue
		}
		if t := sq.levels[s.rank].offers.First(); next == nil || t.sooner(next) {
			s.sq, next = sq, t
		}
	}
	s.sq = s.shardWithEntry()
	s.sq = s.shardOfNextKey(0)
	return s, !s.waitsForBusyShard()
}

// Shard returns the id of the slice's shard.
func (s *Slice) Shard() uint32 { return s.sq.shard.id }

// Largest returns an upper bound on the size of the next lease.
func (s *Slice) Largest() int { return s.sq.largest }

// continues reports whether the next pick also belongs to this slice, and sets s.rank for it. The first pick always
// does.
func (s *Slice) continues() bool {
	if s.taken++; s.taken == 1 {
		return true
	}
	if s.sq.mask == 0 {
		return false
	}
	last := s.rank
	if s.rank = s.sq.queue.order.Next(s.open | s.sq.mask); s.sq.mask&(1<<s.rank) == 0 {
		return false
	}
	switch {
	case s.shardOfNextKey(sliceEpochs) != s.sq:
		return false
	case s.taken%sliceCheckEvery == 1:
		return !s.overtaken(0, s.leadMS(timing.OlderMS)) && !s.waitsForBusyShard()
	default:
		// Recheck if the level has changed, because the shard was chosen for the tenants of another level. Also recheck
		// for a tenant with a low weight, because one of its picks equals many of a heavier tenant's.
		own := s.sq.levels[s.rank].offers.First().Account
		return (s.rank == last && own.IsHeaviest()) || !s.overtaken(sliceEpochs, neverByAge)
	}
}

// shardOfNextKey returns the shardQueue that holds the next fairness key of the slice's next tenant. This matters
// because a key may have all of its jobs in one shard. The slice's own shard is preferred unless its key is ahead by
// more than the given number of epochs.
func (s *Slice) shardOfNextKey(epochs uint64) *shardQueue {
	own := s.sq.levels[s.rank].offers.First()
	if own.Account.Children() == 1 || own.unloaded.some { // a window rotates through keys regardless of their passes
		return s.sq
	}
	where, least := s.sq, max(own.offers.First().Account.Epoch(), epochs)-epochs
	for _, sq := range s.sq.queue.offers {
		if !s.rival(sq) || !sq.shard.Access.IsOpen {
			continue
		}
		if t := sq.levels[s.rank].tenants[own.name]; t != nil && t.IsOffered() && t.offers.First().Account.Epoch() < least {
			where, least = sq, t.offers.First().Account.Epoch()
		}
	}
	return where
}

// shardWithEntry returns a shard that is about to get a log entry anyway, such as that of the worker's completions, if its work is nearly
// as urgent as that of the slice's shard. Otherwise it returns the latter.
func (s *Slice) shardWithEntry() *shardQueue {
	if s.sq.shard.Access.HasEntry {
		return s.sq
	}
	own, leadMS := s.sq.levels[s.rank].offers.First(), s.leadMS(timing.OlderMS)
	for _, sq := range s.sq.queue.offers {
		if s.rival(sq) && sq.shard.Access.IsOpen && sq.shard.Access.HasEntry && !own.behind(sq.levels[s.rank].offers.First(), 0, leadMS) {
			return sq
		}
	}
	return s.sq
}

// leadMS returns by how much the work of two shards may differ in age and still count as equally urgent, which is at least leastMS.
func (s *Slice) leadMS(leastMS int64) int64 {
	return max(leastMS, (s.sq.shard.Access.NowMS-s.sq.levels[s.rank].offers.First().Oldest().DueMS)/latenessDivisor)
}

// rival reports whether sq is in another shard and offers work at the slice's level.
func (s *Slice) rival(sq *shardQueue) bool { return sq != s.sq && sq.mask&(1<<s.rank) != 0 }

// overtaken reports whether another open shard has a next tenant that is behind this shard's by the given margins. See
// tenantFlows.behind.
func (s *Slice) overtaken(epochs uint64, ms int64) bool {
	own := s.sq.levels[s.rank].offers.First()
	return slices.ContainsFunc(s.sq.queue.offers, func(sq *shardQueue) bool {
		return s.rival(sq) && sq.shard.Access.IsOpen && sq.levels[s.rank].offers.First().behind(own, epochs, ms)
	})
}

// waitsForBusyShard reports whether to stop picking until a busy shard finishes its round. That is the case if its next
// tenant is far behind this shard's, or is even with it and has much older work.
func (s *Slice) waitsForBusyShard() bool {
	own, leadMS := s.sq.levels[s.rank].offers.First(), s.leadMS(timing.FarOlderMS)
	return slices.ContainsFunc(s.sq.queue.offers, func(sq *shardQueue) bool {
		return s.rival(sq) && !sq.shard.Access.IsOpen && s.alarm.Now.Sub(sq.shard.Access.BusySince) < timing.BusyShardWait &&
			sq.levels[s.rank].offers.First().behind(own, aheadEpochs, leadMS) &&
			s.alarm.WaitsUntil(sq.shard.Access.BusySince.Add(timing.BusyShardWait))
	})
}

// behind reports whether t trails other by more than the given number of epochs of the heavier tenant, or is in the
// same epoch with a next execution that is more than ms older. Age is not compared between different keys of one
// tenant, because their own accounts order them.
func (t *tenantFlows) behind(other *tenantFlows, epochs uint64, ms int64) bool {
	if t.Account.Epoch() != other.Account.Epoch() {
		return t.Account.Trails(other.Account, epochs)
	}
	a, b := t.offers.First(), other.offers.First()
	return (t.Account != other.Account || a.Account == b.Account) && b.Oldest().DueMS-a.Oldest().DueMS > ms
}

// sooner reports whether t is scheduled before other.
func (t *tenantFlows) sooner(other *tenantFlows) bool {
	if a, b := t.Account.Epoch(), other.Account.Epoch(); a != b {
		return a < b
	}
	return t.offers.First().Oldest().Before(other.offers.First().Oldest())
}
