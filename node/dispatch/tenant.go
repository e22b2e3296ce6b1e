package dispatch

// tenantStreams is a band's streams of one tenant.
type tenantStreams struct {
	name  string
	turns *account
	// streams counts them; offers is a heap of those with a key. unseen are others that the tenant may have.
	streams int
	offers  turnHeap[*stream]
	unseen  unseen
	// low: it wants a load of those, and is counted in band.low.
	low bool
	// taken counts its turns since it came into memory.
	taken int
	// heldMS is when its rate last held it back, or else when it came; 0: it has none.
	heldMS int64
	// place is its own among the band's offers.
	place
}

// newTenant adds a tenant of which nothing is left in rows. Locked.
func (ix *readyIndex) newTenant(b *band, name string) *tenantStreams {
	t := &tenantStreams{name: name, turns: b.sq.queue.classes[b.rank].child(name, ix.fair.weights[name]), place: place{at: -1}}
	b.tenants[name] = t
	ix.budget.used++
	ix.budget.tenants++
	return t
}

// settleTenant puts a tenant where it belongs after its streams, or what is seen of them, changed. Locked.
func (ix *readyIndex) settleTenant(b *band, t *tenantStreams) {
	b.offers.settle(t, len(t.offers) == 0 || ix.limiter.holdsTenant(b, t))
	has := b.sq.has &^ (1 << b.rank)
	if len(b.offers) > 0 {
		has |= 1 << b.rank
	}
	ix.setMask(b.sq, has)
	b.setLow(&t.low, t.unseen.some && ix.budget.streamRoom(b, t) > 0)
	switch {
	case t.streams == 0 && (!t.low || ix.budget.full()):
		ix.forgetTenant(b, t)
	case t.unseen.some && !t.low && t.streams > len(t.offers):
		ix.stall()
	}
	ix.wantLoad(b)
}

// forgetTenant drops a tenant without streams. What it has in rows is found again with the unseen ones. Locked.
func (ix *readyIndex) forgetTenant(b *band, t *tenantStreams) {
	if t.unseen.some {
		b.unseen.add(b.tenantPrefix(t.name), b.loading)
	}
	b.setLow(&t.low, false)
	delete(b.tenants, t.name)
	b.sq.shard.limits.forgetTenant(t)
	t.turns.unrefer()
	ix.budget.used--
	ix.budget.tenants--
	ix.roomMade()
}

// tenantPrefix is what the rows of a tenant begin with.
func (b *band) tenantPrefix(tenant string) []byte { return []byte(string(b.prefix) + tenant + "\x00") }
