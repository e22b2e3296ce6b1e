package dispatch

import "bytes"

// unseen is what may not be known of things that follow each other in the rows: tenants of a band, or streams of a tenant. They are found by
// going round, over a part of them each time. Guarded by Dispatcher.mu.
type unseen struct {
	// some: those at or behind from may have rows and not be known.
	some bool
	from []byte
	// since is the first that became unseen while they were being read, nil if none did.
	since []byte
	// at is where the next load goes on, nil: at from, with a new round. roundMS is when the one under way began.
	at      []byte
	roundMS int64
}

// hides says whether what begins with prefix and is not known may have rows.
func (u *unseen) hides(prefix []byte) bool { return u.some && bytes.Compare(prefix, u.from) >= 0 }

// add notes that what begins with prefix may.
func (u *unseen) add(prefix []byte, loading bool) {
	if !u.some || bytes.Compare(prefix, u.from) < 0 {
		u.some, u.from = true, bytes.Clone(prefix)
	}
	if loading && (u.since == nil || bytes.Compare(prefix, u.since) < 0) {
		u.since = bytes.Clone(prefix)
	}
}

// walk goes over what is unseen from start, nil: nowhere, and takes at most room. resume is where it ended, nil: behind the last one.
type walk struct {
	start, resume []byte
	room          int
	// roundMS is when its round began, which was before this walk if resumed. deferred is the first that it left to the next round.
	roundMS  int64
	resumed  bool
	deferred []byte
}

// begin returns the next walk, without room.
func (u *unseen) begin(nowMS int64) walk {
	u.since = nil
	if u.some && bytes.Compare(u.at, u.from) > 0 {
		return walk{start: u.at, roundMS: u.roundMS, resumed: true}
	}
	return walk{start: u.from, roundMS: nowMS}
}

// defers says whether a party is left to the next round, because it fell due during this one: where new names keep rising, that would never end.
func (w *walk) defers(prefix []byte, nominalMS int64) bool {
	late := w.resumed && nominalMS > w.roundMS
	if late && w.deferred == nil {
		w.deferred = prefix
	}
	return late
}

// conclude notes that all that a walk went over is known now. incomplete: more became ready
// meanwhile than could be remembered, so that it only moves on.
func (u *unseen) conclude(w walk, incomplete bool) {
	start, resume := w.start, w.resume
	u.at, u.roundMS = resume, w.roundMS
	switch {
	case incomplete:
		return
	case !u.some || bytes.Compare(u.from, start) < 0:
	case resume == nil:
		u.some, u.from = false, nil
	case bytes.Compare(u.from, resume) < 0:
		u.from = resume
	}
	for _, prefix := range [][]byte{u.since, w.deferred} {
		if prefix != nil {
			u.add(prefix, false)
		}
	}
}

// hides says whether a stream that is not known may have rows. Locked.
func (b *band) hides(tenant string, stream []byte) bool {
	if t := b.tenants[tenant]; t != nil {
		return t.unseen.hides(stream)
	}
	return b.unseen.hides(stream)
}

// unsee notes that a stream which is not known may have rows. Locked.
func (ix *readyIndex) unsee(b *band, tenant string, stream []byte) {
	if t := b.tenants[tenant]; t != nil {
		t.unseen.add(stream, b.loading)
		ix.settleTenant(b, t)
		return
	}
	b.unseen.add(b.tenantPrefix(tenant), b.loading)
	ix.wantLoad(b)
}
