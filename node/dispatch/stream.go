package dispatch

import (
	"bytes"
	"slices"
)

// stream is a band's ready executions of one tenant and fairness key, in order of nominal time.
type stream struct {
	prefix string
	tenant *tenantStreams
	// key is the account of the fairness key.
	key   *account
	items []item
	// place is its own among the tenant's offers.
	place
	// more: rows at or behind from are not in memory.
	more bool
	from []byte
	// changed: from moved while the band was being read.
	changed bool
	// low: counted in band.low.
	low bool
	// taken counts its turns since it came into memory.
	taken int
	// heldMS is when its key's limit last held it back; 0: never. own is that key's ladder; nil: it has needed none.
	heldMS int64
	own    *ownLadder
}

// newStream adds an empty stream of which nothing is left in rows. Locked.
func (ix *readyIndex) newStream(b *band, tenant, prefix string) *stream {
	t := b.tenants[tenant]
	if t == nil {
		t = ix.newTenant(b, tenant)
	}
	t.streams++
	key := prefix[len(b.prefix)+len(tenant)+1 : len(prefix)-1]
	s := &stream{prefix: prefix, tenant: t, key: t.turns.child(key, 1), place: place{at: -1}}
	b.streams[prefix] = s
	ix.budget.used++
	ix.budget.streams++
	return s
}

// evict leaves the stream's keys from place n on to the rows. A load under way may have begun before they became ready, and the
// stream may be forgotten before it ends. Locked.
func (ix *readyIndex) evict(b *band, s *stream, n int) {
	if n < len(s.items) {
		for _, it := range s.items[n:] {
			b.leave(entry{it, len(s.prefix), s.tenant.name})
		}
		ix.account(b, n-len(s.items))
		s.from = s.items[n].key
		clear(s.items[n:])
		s.items = s.items[:n]
		s.more, s.changed = !ix.cfg.Faults.ReadyKeysLost, true
	}
}

// distrust leaves the keys of e's stream from e on to the rows, whether or not anything is there. Locked.
func (ix *readyIndex) distrust(b *band, e entry) {
	b.leave(e)
	s := b.streams[string(e.stream())]
	if s == nil {
		if b.hides(e.tenant, e.stream()) || b.pauses(e.tenant) {
			return
		}
		s = ix.newStream(b, e.tenant, string(e.stream()))
	}
	if s.more && bytes.Compare(s.from, e.key) <= 0 {
		return
	}
	at, _ := s.find(e.key)
	ix.evict(b, s, at)
	s.more, s.from, s.changed = true, e.key, true
	ix.settleStream(b, s)
}

// settleStream puts the stream where it belongs after its keys or bounds changed. Locked.
func (ix *readyIndex) settleStream(b *band, s *stream) {
	if len(s.items) == 0 && (!s.more || ix.budget.full()) || ix.budget.streamGivesWay(b, s) {
		ix.forgetStream(b, s)
	} else {
		s.tenant.offers.settle(s, len(s.items) == 0 || ix.limiter.holdsStream(b, s))
		b.setLow(&s.low, s.more && len(s.items) <= min(streamLow, ix.budget.streamLimit()/2) && !ix.budget.lastsItsStay(s))
	}
	ix.settleTenant(b, s.tenant)
}

// setLow changes a mark that b.low counts. Locked.
func (b *band) setLow(mark *bool, low bool) {
	switch {
	case low && !*mark:
		b.low++
	case !low && *mark:
		b.low--
	}
	*mark = low
}

// forgetStream leaves a stream to the rows, where it is found again with the unseen ones. Its tenant is to be settled. Locked.
func (ix *readyIndex) forgetStream(b *band, s *stream) {
	s.tenant.offers.settle(s, true)
	ix.evict(b, s, 0)
	if s.more {
		s.tenant.unseen.add([]byte(s.prefix), b.loading)
	}
	b.setLow(&s.low, false)
	delete(b.streams, s.prefix)
	delete(b.sq.shard.limits.streams, s)
	s.key.unrefer()
	s.tenant.streams--
	ix.budget.used--
	ix.budget.streams--
	ix.roomMade()
}

// clearBand drops all that is in memory of a band. Locked.
func (ix *readyIndex) clearBand(b *band) {
	ix.account(b, -b.items)
	ix.budget.used -= len(b.streams) + len(b.tenants)
	ix.budget.streams -= len(b.streams)
	ix.budget.tenants -= len(b.tenants)
	ix.roomMade()
	b.forgetHeld()
	for _, s := range b.streams {
		s.key.unrefer()
	}
	for _, t := range b.tenants {
		t.turns.unrefer()
	}
	// Only then: what is remembered of who is ahead does not depend on the order of the streams.
	for _, s := range b.streams {
		s.tenant.offers.settle(s, true)
		b.offers.settle(s.tenant, len(s.tenant.offers) == 0)
	}
	b.streams, b.tenants, b.low = map[string]*stream{}, map[string]*tenantStreams{}, 0
}

// find returns the place of key among the stream's keys, or where it would be.
func (s *stream) find(key []byte) (at int, ok bool) {
	if n := len(s.items); n > 0 && bytes.Compare(s.items[n-1].key, key) < 0 {
		return n, false
	}
	return slices.BinarySearchFunc(s.items, key, func(i item, key []byte) int { return bytes.Compare(i.key, key) })
}
