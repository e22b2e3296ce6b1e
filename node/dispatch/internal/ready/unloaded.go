package ready

// unloaded describes the key range in which a level may have tenants, or a tenant may have flows, that have ready rows or due timers but
// are not in memory. Loads rotate through the range, covering a part of it each time.
type unloaded struct {
	// some means that the range is not empty. It then covers every key at or after from.
	some bool
	from string
	// since is the lowest prefix added during the current load, or empty.
	since string
	// at is where the next load resumes, or empty to start a new rotation at from. roundMS is when the current rotation
	// began.
	at      string
	roundMS int64
}

// mayContain reports whether a prefix that is not in memory may have work.
func (u *unloaded) mayContain(prefix string) bool { return u.some && prefix >= u.from }

// add extends the range to include prefix.
func (u *unloaded) add(prefix string, isLoading bool) {
	if !u.some || prefix < u.from {
		u.some, u.from = true, prefix
	}
	if isLoading && (u.since == "" || prefix < u.since) {
		u.since = prefix
	}
}

// begin returns the next walk, which loads at most capacity entries.
func (u *unloaded) begin(nowMS int64, capacity int) rowWalk {
	u.since = ""
	if u.some && u.at > u.from {
		return rowWalk{Start: u.at, Capacity: capacity, RoundMS: u.roundMS, IsResumed: true}
	}
	return rowWalk{Start: u.from, Capacity: capacity, RoundMS: nowMS}
}

// conclude removes the part that a walk covered from the range. If incomplete is set, more executions became ready
// during the walk than could be buffered, so only the resume position advances.
func (u *unloaded) conclude(w *rowWalk, incomplete bool) {
	u.at, u.roundMS = w.Resume, w.RoundMS
	switch {
	case incomplete:
		return
	case !u.some || u.from < w.Start:
	case w.Resume == "":
		u.some, u.from = false, ""
	case u.from < w.Resume:
		u.from = w.Resume
	}
	for _, prefix := range []string{u.since, w.Deferred} {
		if prefix != "" {
			u.add(prefix, false)
		}
	}
}

// mayContain reports whether a flow that is not in memory may have work.
func (lvl *Level) mayContain(tenant, flow string) bool {
	if t := lvl.tenants[tenant]; t != nil {
		return t.unloaded.mayContain(flow)
	}
	return lvl.unloaded.mayContain(flow)
}

// markUnloaded records that a flow that is not in memory may have work.
func (lvl *Level) markUnloaded(tenant, flow string) {
	if t := lvl.tenants[tenant]; t != nil {
		t.unloaded.add(flow, lvl.isLoading())
		lvl.updateTenant(t)
		return
	}
	lvl.unloaded.add(lvl.tenantPrefix(tenant), lvl.isLoading())
	lvl.ix.Loader.schedule(lvl)
}
