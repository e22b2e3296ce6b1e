package peer

import "time"

// ClockStatus compares a peer's clocks with this node's. It is estimated from the recent heartbeat with the shortest round
// trip, and its error is at most half of that round trip plus one millisecond.
type ClockStatus struct {
	// Known reports whether a round trip has been measured. The other fields are meaningless until then.
	Known bool
	// RoundTrip is the network round-trip time.
	RoundTrip time.Duration
	// WallOffset is the peer's wall clock minus this node's. ClockOffset is the same for their disciplined clocks (see
	// package clock).
	WallOffset, ClockOffset time.Duration
	// OK is true if the peer reports that its wall clock agrees with its disciplined clock.
	OK bool
}

// roundTrips estimates a peer's clock offsets from a ring of recent samples. The zero value has no samples.
type roundTrips struct {
	samples [clockSamples]ClockStatus
	next    int
}

// add records a sample from heartbeat b. boot is this process's boot number, now is the arrival time since the transport
// started, and h holds this node's clocks at that moment. A heartbeat yields a sample only if it echoes one from this
// boot.
func (r *roundTrips) add(b heartbeat, boot uint64, now time.Duration, h Health) {
	if b.echoBoot != boot {
		return
	}
	trip := now - b.echoSent - b.echoAge
	if b.echoSent < 0 || b.echoAge < 0 || b.echoSent > now || trip < 0 || trip > maxRoundTrip {
		return
	}
	r.samples[r.next] = ClockStatus{
		Known: true, RoundTrip: trip, OK: b.clockOK,
		WallOffset:  msApart(b.wallMS, h.WallMS) + trip/2,
		ClockOffset: msApart(b.clockMS, h.ClockMS) + trip/2,
	}
	r.next = (r.next + 1) % clockSamples
}

// best returns the sample with the shortest round trip, but takes OK from the newest sample.
func (r *roundTrips) best() ClockStatus {
	var best ClockStatus
	for _, s := range r.samples {
		if s.Known && (!best.Known || s.RoundTrip < best.RoundTrip) {
			best = s
		}
	}
	best.OK = r.samples[(r.next+clockSamples-1)%clockSamples].OK
	return best
}

// msApart returns a - b for two times in Unix milliseconds, clamped so that it cannot overflow a Duration.
func msApart(a, b int64) time.Duration {
	const most = int64(1) << 40 // 34 years
	return time.Duration(min(max(a-b, -most), most)) * time.Millisecond
}
