package ready

import "bytes"

// unloaded describes the key range in which a level may have tenants, or a tenant may have flows, that are not in
// memory. Loads rotate through the range, covering a part of it each time.
type unloaded struct {
	// some means that the range is not empty. It then covers every key at or after from.
	some bool
	from []byte
	// since is the lowest prefix added during the current load, or nil.
	since []byte
	// at is where the next load resumes, or nil to start a new rotation at from. roundMS is when the current rotation
	// began.
	at      []byte
	roundMS int64
}

// mayContain reports whether a prefix that is not in memory may have rows in storage.
func (u *unloaded) mayContain(prefix []byte) bool {
	return u.some && bytes.Compare(prefix, u.from) >= 0
}

// add extends the range to include prefix.
func (u *unloaded) add(prefix []byte, loading bool) {
	if !u.some || bytes.Compare(prefix, u.from) < 0 {
		u.some, u.from = true, bytes.Clone(prefix)
	}
	if loading && (u.since == nil || bytes.Compare(prefix, u.since) < 0) {
		u.since = bytes.Clone(prefix)
	}
}

// walk is one load's pass over an unloaded range. It begins at start, or does nothing if that is nil, and loads at most
// capacity entries. resume is where it stopped, or nil if it reached the end.
type walk struct {
	start, resume []byte
	capacity      int
	// roundMS is when the rotation began, which was before this walk if resumed is set. deferred is the first prefix
	// that the walk left for the next rotation.
	roundMS  int64
	resumed  bool
	deferred []byte
}

// begin returns the next walk. The caller sets its capacity.
func (u *unloaded) begin(nowMS int64) walk {
	u.since = nil
	if u.some && bytes.Compare(u.at, u.from) > 0 {
		return walk{start: u.at, roundMS: u.roundMS, resumed: true}
	}
	return walk{start: u.from, roundMS: nowMS}
}

// defers reports whether to leave a tenant or flow for the next rotation because it fell due during this one. Otherwise
// a steady supply of new, ever higher names would keep the rotation from ending.
func (w *walk) defers(prefix []byte, nominalMS int64) bool {
	late := w.resumed && nominalMS > w.roundMS
	if late && w.deferred == nil {
		w.deferred = prefix
	}
	return late
}

// conclude removes the part that a walk covered from the range. If incomplete is set, more executions became ready
// during the walk than could be buffered, so only the resume position advances.
func (u *unloaded) conclude(w walk, incomplete bool) {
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

// mayContain reports whether a flow that is not in memory may have rows in storage.
func (lvl *Level) mayContain(tenant string, flow []byte) bool {
	if t := lvl.tenants[tenant]; t != nil {
		return t.unloaded.mayContain(flow)
	}
	return lvl.unloaded.mayContain(flow)
}

// markUnloaded records that a flow that is not in memory may have rows in storage.
func (ix *Index) markUnloaded(lvl *Level, tenant string, flow []byte) {
	if t := lvl.tenants[tenant]; t != nil {
		t.unloaded.add(flow, lvl.loading)
		ix.updateTenant(lvl, t)
		return
	}
	lvl.unloaded.add(lvl.tenantPrefix(tenant), lvl.loading)
	ix.scheduleLoad(lvl)
}
