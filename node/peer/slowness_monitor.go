package peer

import (
	"slices"
	"time"
)

const (
	// A node is much slower than another if its delay is at least minDelay, and at least ratio times the other's.
	minDelay = 100 * time.Millisecond
	ratio    = 4
	// fasterPeers is how many peers must be much faster for a node to hand over. With fewer, every commit waits for a slow node anyway.
	fasterPeers = 2
	// stalledDelay is the sustained delay from which any successor is better, even one that was slow a moment ago.
	stalledDelay = time.Second
	// A demotion ends when the node has not been slow for firstHold. The hold doubles, up to maxHold, with each demotion that begins
	// within maxHold of the last one's end.
	firstHold = 30 * time.Second
	maxHold   = 8 * time.Minute
)

// MuchSlower reports whether a node with the given delay is much slower than one with the delay other.
func MuchSlower(delay, other time.Duration) bool { return delay >= minDelay && delay >= ratio*other }

// SlownessReport is what a node sends with its heartbeats.
type SlownessReport struct {
	// Delay is how long the node has recently made its work wait. It is 0 only if the node does not measure that.
	Delay time.Duration
	// Demoted is set from when the node hands over for being slow until it has been fast for a while.
	Demoted bool
}

// MayLead reports whether balancing may give leaderships to the node of r. cluster has the reports of the nodes that could lead instead.
func (r SlownessReport) MayLead(cluster []SlownessReport) bool {
	return !r.Demoted && !slices.ContainsFunc(cluster, func(other SlownessReport) bool { return other.outpaces(r.Delay) })
}

func (r SlownessReport) outpaces(delay time.Duration) bool {
	return r.Delay > 0 && MuchSlower(delay, r.Delay)
}

// SlownessPeer is another node that is reachable and able to lead.
type SlownessPeer struct {
	Store string
	SlownessReport
	RoundTrip time.Duration
}

// SlownessVerdict says where a node's leaderships should go. It is zero if they should stay.
type SlownessVerdict struct {
	// Successors are the stores that may take over.
	Successors []string
	// Quorum are the stores that the successor can rely on. A leadership moves only if they hold a majority of its group's votes.
	Quorum []string
}

// SlownessMonitor judges one node. The zero value is ready to use.
type SlownessMonitor struct {
	meter meter
	// latest is the node's delay as of the last probe, and sustained the lower of that and the one before. The second probe gives a node
	// that has just woken up the time to receive its peers' reports.
	latest, sustained time.Duration
	// relapsed is set if the node was still demoted when its sustained delay last rose to minDelay.
	relapsed bool
	// led is when the node last led a shard. One that loses an election before it can hand over is demoted all the same.
	led time.Time
	// hold is the length of the last demotion after the node was last slow, and demotedUntil is its end.
	hold         time.Duration
	demotedUntil time.Time
}

// Observe records a probe that has just ended, and returns what the node should do. leads says whether it leads any shard.
func (m *SlownessMonitor) Observe(now time.Time, p SlownessProbe, leads bool, peers []SlownessPeer) SlownessVerdict {
	if m.sustained < minDelay {
		m.relapsed = m.isDemoted(now)
	}
	if leads {
		m.led = now
	}
	m.meter.add(now, p)
	before := m.latest
	m.latest = m.meter.delayFor(sustainedFor)
	m.sustained = min(before, m.latest)
	faster := slices.DeleteFunc(slices.Clone(peers), func(p SlownessPeer) bool { return !p.outpaces(m.sustained) })
	if len(faster) < fasterPeers {
		return SlownessVerdict{}
	}
	if now.Sub(m.led) < window || m.isDemoted(now) {
		m.demote(now)
	}
	successors := m.successors(faster)
	if len(successors) == 0 {
		return SlownessVerdict{}
	}
	return SlownessVerdict{Successors: storesOf(successors), Quorum: storesOf(faster)}
}

// successors picks among the faster peers. It avoids those behind a link that costs more than this node's delay, and prefers those
// that are not demoted.
func (m *SlownessMonitor) successors(faster []SlownessPeer) []SlownessPeer {
	near := slices.DeleteFunc(slices.Clone(faster), func(p SlownessPeer) bool { return p.RoundTrip > m.sustained })
	preferred := slices.DeleteFunc(slices.Clone(near), func(p SlownessPeer) bool { return p.Demoted })
	// If the leadership has already gone round and come back, it is leading that makes a node slow, and moving it again is no remedy.
	if len(preferred) > 0 || m.relapsed && m.sustained < stalledDelay {
		return preferred
	}
	return near
}

func (m *SlownessMonitor) demote(now time.Time) {
	switch {
	case m.isDemoted(now):
	case now.Sub(m.demotedUntil) < maxHold:
		m.hold = min(2*m.hold, maxHold)
	default:
		m.hold = firstHold
	}
	m.demotedUntil = now.Add(m.hold)
}

func (m *SlownessMonitor) isDemoted(now time.Time) bool { return now.Before(m.demotedUntil) }

// Report returns the node's report. pending is the longest wait that is still in progress, which no probe has recorded yet.
func (m *SlownessMonitor) Report(now time.Time, pending time.Duration) SlownessReport {
	return SlownessReport{Delay: max(m.meter.delayFor(reportedFor), pending, time.Nanosecond), Demoted: m.isDemoted(now)}
}

// Sustained returns the delay by which the node judges itself.
func (m *SlownessMonitor) Sustained() time.Duration { return m.sustained }

func storesOf(peers []SlownessPeer) (stores []string) {
	for _, p := range peers {
		stores = append(stores, p.Store)
	}
	return stores
}
