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

// crowded: only loads may add keys; they bring what has waited longest. Locked.
func (d *Dispatcher) crowded() bool { return d.memory > d.cfg.MaxReady/4*3 }

// full: no load begins, as there is no room for what it might find. Locked.
func (d *Dispatcher) full() bool { return d.memory > d.cfg.MaxReady-newcomer }

// streamLimit bounds the keys of one stream in memory: the more streams there are the fewer, so that all have something to offer. Locked.
func (d *Dispatcher) streamLimit() int {
	limit := min(streamMost, max(streamLeast, (d.cfg.MaxReady/2-d.tenants)/max(1, d.streams)))
	d.shrunkTo = max(d.shrunkTo, limit)
	return limit
}

// pool is the memory for tenants, whose owners are bands, or for streams, whose owners are tenants.
type pool struct{ size, used, owners int }

func (d *Dispatcher) tenantPool() pool { return pool{d.cfg.MaxReady / 8, d.tenants, d.bands} }
func (d *Dispatcher) streamPool() pool { return pool{d.cfg.MaxReady / 8, d.streams, d.tenants} }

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
func (d *Dispatcher) tenantRoom(b *band) int {
	return d.tenantPool().room(len(b.tenants), len(b.offers))
}

// streamRoom is how many more streams of a tenant may. One that gives way ends its round of them first, as memory of how far that has come goes
// with it. Locked.
func (d *Dispatcher) streamRoom(b *band, t *tenantStreams) int {
	if d.tenantGivesWay(b, t) && t.unseen.at == nil {
		return 0
	}
	return d.streamPool().room(t.streams, len(t.offers))
}

// admits says whether a stream that is not known may come into memory without a load. Locked.
func (d *Dispatcher) admits(b *band, tenant string) bool {
	if d.crowded() && !d.makeRoom() {
		return false
	}
	if t := b.tenants[tenant]; t != nil {
		return d.streamRoom(b, t) > 0
	}
	// Making room may have left this very tenant to the rows: only a load brings it back.
	return d.tenantRoom(b) > 0 && !b.unseen.hides(b.tenantPrefix(tenant))
}

// tenantGivesWay says whether a tenant has had its turns while others wait to be known. Locked.
func (d *Dispatcher) tenantGivesWay(b *band, t *tenantStreams) bool {
	return b.unseen.some && t.taken >= stayTurns*int(turnCost/t.turns.step) && d.tenantPool().tight()
}

// streamGivesWay says so of a stream. Locked.
func (d *Dispatcher) streamGivesWay(b *band, s *stream) bool {
	return s.taken >= stayTurns && (s.tenant.unseen.some && d.streamPool().tight() || d.tenantGivesWay(b, s.tenant))
}

// lastsItsStay says whether a stream has keys enough until it gives way: more would be read in vain. Locked.
func (d *Dispatcher) lastsItsStay(s *stream) bool {
	return s.taken+len(s.items) >= stayTurns && s.tenant.unseen.some && d.streamPool().tight()
}

// allBands are those of all shards, in an order that does not depend on maps. Locked.
func (d *Dispatcher) allBands() iter.Seq[*band] {
	return func(yield func(*band) bool) {
		for _, sh := range d.led {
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
func (d *Dispatcher) makeRoom() bool {
	limit := d.streamLimit()
	if 4*limit > 3*d.shrunkTo {
		return false
	}
	d.shrunkTo = limit
	for b := range d.allBands() {
		for _, s := range b.streamsThat(func(s *stream) bool { return len(s.items) > limit }) {
			d.evict(b, s, limit)
			d.settleStream(b, s)
		}
	}
	return !d.crowded()
}

// streamsThat returns some of a band's streams, in the order of the rows. Locked.
func (b *band) streamsThat(are func(*stream) bool) []*stream {
	list := slices.DeleteFunc(slices.Collect(maps.Values(b.streams)), func(s *stream) bool { return !are(s) })
	slices.SortFunc(list, func(x, y *stream) int { return cmp.Compare(x.prefix, y.prefix) })
	return list
}

// stall notes that a window is filled, and not only with parties that can take their turns. Locked.
func (d *Dispatcher) stall() {
	if !d.stalled {
		d.stalled = true
		signal(d.wakePlanner)
	}
}

// moveWindows has what limits hold back give way to those who wait to be known, once in retireEvery. Locked.
func (pl *plan) moveWindows() {
	d := pl.d
	if d.stalled && pl.now.Sub(d.movedAt) >= retireEvery {
		d.stalled, d.movedAt = false, pl.now
		for b := range d.allBands() {
			for _, s := range b.streamsThat(b.blockedBy) {
				d.dismiss(b, s)
			}
		}
	}
	if d.stalled {
		pl.within(retireEvery - pl.now.Sub(d.movedAt))
	}
}

// blockedBy says whether a stream, or its tenant, is held back while others wait for its place. Locked.
func (b *band) blockedBy(s *stream) bool {
	t := s.tenant
	return len(s.items) > 0 && (s.at < 0 && t.unseen.some || t.at < 0 && b.unseen.some)
}

// dismiss leaves a stream to the rows as if it had had its turns, and its tenant too if that offers nothing. Locked.
func (d *Dispatcher) dismiss(b *band, s *stream) {
	t := s.tenant
	if t.at < 0 {
		t.taken = stayTurns * maxWeight
	}
	d.forgetStream(b, s)
	d.settleTenant(b, t)
}

// retire makes room while memory is full, and says whether there is some now. What queues without workers hold is left to the rows until one comes.
// If that is not enough, the largest bands are read anew, after those that wait. Locked.
func (d *Dispatcher) retire() bool {
	now := d.cfg.Clock()
	if !d.retiredAt.IsZero() && now.Sub(d.retiredAt) < retireEvery {
		return false
	}
	d.retiredAt = now
	bands := slices.Collect(d.allBands())
	for _, b := range bands {
		if q := b.sq.queue; !q.livedIn(now) {
			q.dormant = true
			d.resetBand(b)
		}
	}
	d.makeRoom()
	if d.full() {
		slices.SortStableFunc(bands, func(x, y *band) int { return cmp.Compare(y.items+len(y.streams), x.items+len(x.streams)) })
		for len(bands) > 0 && d.crowded() {
			d.resetBand(shift(&bands))
		}
	}
	return !d.full()
}
