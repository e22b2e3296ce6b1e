package peer

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// detector is the failure detector. It suspects a peer when no heartbeat has arrived from it for heartbeatTimeout, when
// the peer reports that it has received none from this process for as long, or when its replica loop or its disk has been
// stalled for more than stallTimeout and this node is much faster. It also suspects a peer once after each restart.
//
// Both timeouts are temporarily doubled for a peer that flaps, so that an overloaded machine does not lose its leaderships
// over and over. A suspicion counts as a flap only if the peer had not restarted and recovered so quickly that a longer
// timeout would have avoided it. Repeated network partitions therefore do not slow down failover.
//
// onHeartbeat records observations and check turns them into events. Both take the time as an argument. A detector is not
// safe for concurrent use.
type detector struct {
	peers map[string]*peerState
	// checked is the time of the last check. Missing heartbeats count only from countFrom, which is reset after a gap
	// between checks: such a gap means that this process was suspended or starved, and says nothing about its peers.
	checked, countFrom time.Time
	// ownDelay is this node's Health.Delay. If it stalls too, as on shared storage, an election would only add to the outage.
	ownDelay time.Duration
	// repeat makes the next check report the current suspects again.
	repeat bool
}

// peerState is the detector's record of one peer.
type peerState struct {
	// since is when the peer was added. lastSeen is when its last heartbeat arrived, or zero if none has.
	since, lastSeen  time.Time
	boot             uint64
	loopAge, syncAge time.Duration
	// echoAge is how long the peer had gone without a heartbeat from this process when it sent its last one.
	echoAge time.Duration
	// restarted is set when a higher boot number has been seen and not yet reported.
	restarted bool
	suspect   bool
	reason    string
	// suspectBoot is the peer's boot number when it became suspect, at suspectAt. If it recovers with the same number, it
	// was running all along. It is 0 if this suspicion cannot count as a flap.
	suspectBoot uint64
	suspectAt   time.Time
	// flaps counts false suspicions. flapped holds the times of the most recent ones, oldest first.
	flaps        uint64
	flapped      [flapsToDouble]time.Time
	doubledUntil time.Time
}

// event reports that a peer is suspect or has recovered.
type event struct {
	store   string
	suspect bool
	reason  string
}

func newDetector() *detector { return &detector{peers: make(map[string]*peerState)} }

// add starts monitoring store. A new peer gets the full timeout to send its first heartbeat.
func (d *detector) add(store string, now time.Time) {
	if d.peers[store] == nil {
		d.peers[store] = &peerState{since: now}
	}
}

func (d *detector) remove(store string) { delete(d.peers, store) }

// onHeartbeat records a heartbeat. It ignores those from an earlier boot or from a store that is not a peer.
func (d *detector) onHeartbeat(store string, boot uint64, loopAge, syncAge, echoAge time.Duration, now time.Time) {
	p := d.peers[store]
	if p == nil || boot < p.boot {
		return
	}
	if boot > p.boot && p.boot != 0 {
		p.restarted = true
	}
	p.boot, p.loopAge, p.syncAge, p.echoAge, p.lastSeen = boot, loopAge, syncAge, echoAge, now
}

// check re-evaluates every peer and returns the resulting events, sorted by store.
func (d *detector) check(now time.Time) []event {
	if d.checked.IsZero() || now.Sub(d.checked) > pauseLimit {
		d.countFrom = now
	}
	d.checked = now
	var events []event
	for _, store := range slices.Sorted(maps.Keys(d.peers)) {
		p := d.peers[store]
		reason := p.suspectReason(now, d.countFrom, d.ownDelay)
		switch {
		case !p.suspect && reason != "":
			p.begin(reason, now)
			events = append(events, event{store: store, suspect: true, reason: reason})
		case p.suspect && reason == "":
			p.end(now)
			events = append(events, event{store: store})
		case p.suspect && d.repeat:
			events = append(events, event{store: store, suspect: true, reason: reason})
		}
		p.restarted = false
	}
	d.repeat = false
	return events
}

// allHealthy reports whether no peer is suspect and none is close enough to a timeout to reach it within one heartbeat
// interval.
func (d *detector) allHealthy(now time.Time) bool {
	for _, p := range d.peers {
		if p.suspect || max(now.Sub(p.lastSeen), p.echoAge, p.loopAge, p.syncAge) > healthyLimit {
			return false
		}
	}
	return true
}

// suspectReason returns why the peer is suspect at now, or "" if it is not.
func (p *peerState) suspectReason(now, countFrom time.Time, ownDelay time.Duration) string {
	timeout, maxStall := heartbeatTimeout, stallTimeout
	if now.Before(p.doubledUntil) {
		timeout, maxStall = 2*timeout, 2*maxStall
	}
	if p.restarted && !p.suspect {
		return fmt.Sprintf("peer restarted (boot %d)", p.boot)
	}
	last := latest(p.since, p.lastSeen)
	if p.suspect && p.lastSeen.IsZero() {
		return p.reason
	}
	if !p.suspect {
		last = latest(last, countFrom)
	}
	switch gap := now.Sub(last); {
	case gap >= timeout:
		return fmt.Sprintf("no heartbeat for %s", gap.Round(time.Millisecond))
	case p.echoAge >= timeout && (p.suspect || now.Sub(countFrom) > p.echoAge): // otherwise this process was the one that paused
		return fmt.Sprintf("peer has received no heartbeat from this node for %s", p.echoAge.Round(time.Millisecond))
	case p.loopAge > maxStall && MuchSlower(p.loopAge, ownDelay):
		return fmt.Sprintf("peer's replica loop has been stalled for %s", p.loopAge.Round(time.Millisecond))
	case p.syncAge > maxStall && MuchSlower(p.syncAge, ownDelay):
		return fmt.Sprintf("peer's disk has been stalled for %s", p.syncAge.Round(time.Millisecond))
	}
	return ""
}

func (p *peerState) begin(reason string, now time.Time) {
	p.suspect, p.reason = true, reason
	p.suspectBoot, p.suspectAt = p.boot, now
	if p.restarted { // the process did exit, so this is not a flap
		p.suspectBoot = 0
	}
}

func (p *peerState) end(now time.Time) {
	p.suspect, p.reason = false, ""
	if p.suspectBoot == 0 || p.suspectBoot != p.boot || now.Sub(p.suspectAt) > flapWindow {
		return
	}
	p.flaps++
	copy(p.flapped[:], p.flapped[1:])
	p.flapped[flapsToDouble-1] = now
	if first := p.flapped[0]; !first.IsZero() && now.Sub(first) <= doubledFor {
		p.doubledUntil = now.Add(doubledFor)
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
