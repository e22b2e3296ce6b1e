package dispatch

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"
)

// Memory holds the heads of what is ready: some tenants of each band, some streams of each of these, some keys of each of those. Each of them
// counts one towards Config.MaxReady. Keys have half of it; tenants and streams have a pool of an eighth each, and while that lasts all are known.
//
// Beyond that a band has a window on its tenants, and a tenant on its streams, which goes round them: who has had its turns gives way to the next
// (weighted round robin). The rest of memory is for these windows, so that nobody's backlog keeps another's work out.

const (
	// streamMost and streamLeast bound the keys of one stream in memory: see streamLimit.
	streamMost  = 512
	streamLeast = 2
	// streamLow is when a stream with more in rows is worth a load, at the latest.
	streamLow = 64
	// stayTurns is how many turns a party of weight 1 has each time a window comes to it.
	stayTurns = 4
	// newcomer is the room that a tenant takes that is not known: for itself, a stream and a key.
	newcomer = 3
	// retireEvery is the least time between two looks for what takes room and is not being worked off.
	retireEvery = time.Second
)

// memoryBudget counts what the ready index holds in memory and decides how much more it may load. Guarded by
// Dispatcher.mu.
type memoryBudget struct {
	cfg *Config

	// used counts ready keys, streams and tenants. Config.MaxReady bounds it.
	used int
	// bands, tenants and streams count those in memory. A tenant counts once in each band.
	bands, tenants, streams int
	// shrunkTo is the lowest key limit to which all streams have been trimmed.
	shrunkTo int
}

// crowded: only loads may add keys; they bring what has waited longest. Locked.
func (mb *memoryBudget) crowded() bool { return mb.used > mb.cfg.MaxReady/4*3 }

// full: no load begins, as there is no room for what it might find. Locked.
func (mb *memoryBudget) full() bool { return mb.used > mb.cfg.MaxReady-newcomer }

// streamLimit bounds the keys of one stream in memory: the more streams there are the fewer, so that all have something to offer. Locked.
func (mb *memoryBudget) streamLimit() int {
	limit := min(streamMost, max(streamLeast, (mb.cfg.MaxReady/2-mb.tenants)/max(1, mb.streams)))
	mb.shrunkTo = max(mb.shrunkTo, limit)
	return limit
}

// pool is the memory for tenants, whose owners are bands, or for streams, whose owners are tenants.
type pool struct{ size, used, owners int }

func (mb *memoryBudget) tenantPool() pool { return pool{mb.cfg.MaxReady / 8, mb.tenants, mb.bands} }
func (mb *memoryBudget) streamPool() pool { return pool{mb.cfg.MaxReady / 8, mb.streams, mb.tenants} }

// tight says whether those who are not known may have to wait until others give way.
func (p pool) tight() bool { return p.used > p.size/2 }

// room is how many more an owner may have that knows so many, of which so many offer something; 0 if that is not worth a load. It is what the pool
// has to spare, or else the rest of the owner's window. Those that limits hold back are not counted in that until the pool is overdrawn by half.
func (p pool) room(known, offering int) int {
	spare := p.size - p.used
	if spare >= p.size/8 {
		return spare
	}
	window := max(1, p.size/4/max(1, p.owners))
	if room := max(window-known, min(window-offering, spare+p.size/2)); 2*room >= window {
		return room
	}
	return 0
}

// tenantRoom is how many more tenants of a band may come into memory. Locked.
func (mb *memoryBudget) tenantRoom(b *band) int {
	return mb.tenantPool().room(len(b.tenants), len(b.offers))
}

// streamRoom is how many more streams of a tenant may. One that gives way ends its round of them first, as memory of how far that has come goes
// with it. Locked.
func (mb *memoryBudget) streamRoom(b *band, t *tenantStreams) int {
	if mb.tenantGivesWay(b, t) && t.unseen.at == nil {
		return 0
	}
	return mb.streamPool().room(t.streams, len(t.offers))
}

// admits says whether a stream that is not known may come into memory without a load. Locked.
func (ix *readyIndex) admits(b *band, tenant string) bool {
	if ix.budget.crowded() && !ix.makeRoom() {
		return false
	}
	if t := b.tenants[tenant]; t != nil {
		return ix.budget.streamRoom(b, t) > 0
	}
	// Making room may have left this very tenant to the rows: only a load brings it back.
	return ix.budget.tenantRoom(b) > 0 && !b.unseen.hides(b.tenantPrefix(tenant))
}

// tenantGivesWay says whether a tenant has had its turns while others wait to be known. Locked.
func (mb *memoryBudget) tenantGivesWay(b *band, t *tenantStreams) bool {
	return b.unseen.some && t.taken >= stayTurns*int(turnCost/t.turns.step) && mb.tenantPool().tight()
}

// streamGivesWay says so of a stream. Locked.
func (mb *memoryBudget) streamGivesWay(b *band, s *stream) bool {
	return s.taken >= stayTurns && (s.tenant.unseen.some && mb.streamPool().tight() || mb.tenantGivesWay(b, s.tenant))
}

// lastsItsStay says whether a stream has keys enough until it gives way: more would be read in vain. Locked.
func (mb *memoryBudget) lastsItsStay(s *stream) bool {
	return s.taken+len(s.items) >= stayTurns && s.tenant.unseen.some && mb.streamPool().tight()
}

// allBands are those of all shards, in an order that does not depend on maps. Locked.
func (ix *readyIndex) allBands() iter.Seq[*band] {
	return func(yield func(*band) bool) {
		for _, sh := range ix.shards.led {
			for _, sq := range sh.inOrder() {
				for _, b := range sq.bands {
					if b != nil && !yield(b) {
						return
					}
				}
			}
		}
	}
}

// makeRoom leaves to the rows what streams have beyond the limit, if that has fallen by a quarter since this was done. It says whether there is
// room then for another stream. Locked.
func (ix *readyIndex) makeRoom() bool {
	limit := ix.budget.streamLimit()
	if 4*limit > 3*ix.budget.shrunkTo {
		return false
	}
	ix.budget.shrunkTo = limit
	for b := range ix.allBands() {
		for _, s := range b.streamsThat(func(s *stream) bool { return len(s.items) > limit }) {
			ix.evict(b, s, limit)
			ix.settleStream(b, s)
		}
	}
	return !ix.budget.crowded()
}

// streamsThat returns some of a band's streams, in the order of the rows. Locked.
func (b *band) streamsThat(are func(*stream) bool) []*stream {
	list := slices.DeleteFunc(slices.Collect(maps.Values(b.streams)), func(s *stream) bool { return !are(s) })
	slices.SortFunc(list, func(x, y *stream) int { return cmp.Compare(x.prefix, y.prefix) })
	return list
}

// stall notes that a window is filled, and not only with parties that can take their turns. Locked.
func (ix *readyIndex) stall() {
	if !ix.stalled {
		ix.stalled = true
		signal(ix.wakePlanner)
	}
}

// moveWindows has what limits hold back give way to those who wait to be known, once in retireEvery. Locked.
func (ix *readyIndex) moveWindows(now time.Time) (wait time.Duration, stalled bool) {
	if ix.stalled && now.Sub(ix.movedAt) >= retireEvery {
		ix.stalled, ix.movedAt = false, now
		for b := range ix.allBands() {
			for _, s := range b.streamsThat(b.blockedBy) {
				ix.dismiss(b, s)
			}
		}
	}
	return retireEvery - now.Sub(ix.movedAt), ix.stalled
}

// blockedBy says whether a stream, or its tenant, is held back while others wait for its place. Locked.
func (b *band) blockedBy(s *stream) bool {
	t := s.tenant
	return len(s.items) > 0 && (s.at < 0 && t.unseen.some || t.at < 0 && b.unseen.some)
}

// dismiss leaves a stream to the rows as if it had had its turns, and its tenant too if that offers nothing. Locked.
func (ix *readyIndex) dismiss(b *band, s *stream) {
	t := s.tenant
	if t.at < 0 {
		t.taken = stayTurns * maxWeight
	}
	ix.forgetStream(b, s)
	ix.settleTenant(b, t)
}

// retire makes room while memory is full, and says whether there is some now. What queues without workers hold is left to the rows until one comes.
// If that is not enough, the largest bands are read anew, after those that wait. Locked.
func (ix *readyIndex) retire() bool {
	now := ix.cfg.Clock()
	if !ix.retiredAt.IsZero() && now.Sub(ix.retiredAt) < retireEvery {
		return false
	}
	ix.retiredAt = now
	bands := slices.Collect(ix.allBands())
	for _, b := range bands {
		if q := b.sq.queue; !q.livedIn(now) {
			q.dormant = true
			ix.resetBand(b)
		}
	}
	ix.makeRoom()
	if ix.budget.full() {
		slices.SortStableFunc(bands, func(x, y *band) int { return cmp.Compare(y.items+len(y.streams), x.items+len(x.streams)) })
		for len(bands) > 0 && ix.budget.crowded() {
			ix.resetBand(shift(&bands))
		}
	}
	return !ix.budget.full()
}
