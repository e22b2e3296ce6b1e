package sim

import (
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// stallTimeout is how long a peer's sync may be pending before the peer is suspected, as in package peer.
const stallTimeout = 1500 * time.Millisecond

// watchdog does for the real peer.SlownessMonitor what package node does in production: it probes the node, exchanges reports with its
// peers, and has the replicas yield. Every start of the node makes a new one.
type watchdog struct {
	n       *node
	monitor peer.SlownessMonitor
	// due is when the next probe is due, and cpu the processor time used since the last one.
	due, cpu int64
	// syncBegan is when the wait for the oldest pending sync began, and longestSync the longest such wait since the last probe.
	syncBegan, longestSync int64
	yielding               bool
	// sent is the node's last heartbeat, and received holds the last one from each other store.
	sent     health
	received map[string]health
}

// health is the content of a heartbeat, and when it was sent.
type health struct {
	at      int64
	syncAge time.Duration
	peer.SlownessReport
}

func newWatchdog(n *node) *watchdog {
	return &watchdog{n: n, due: n.c.now, received: map[string]health{}}
}

func duration(microseconds int64) time.Duration {
	return time.Duration(microseconds) * time.Microsecond
}

// tick probes the node if that is due, and prepares its next heartbeat.
func (w *watchdog) tick() {
	c := w.n.c
	var syncAge time.Duration
	if len(w.n.waits) > 0 {
		syncAge = duration(c.now - w.syncBegan)
	}
	if c.now >= w.due {
		w.probe(peer.SlownessProbe{Wait: duration(c.now - w.due), CPU: duration(w.cpu), Sync: max(syncAge, duration(w.longestSync))})
		w.due, w.cpu, w.longestSync = c.now+peer.SlownessProbeInterval.Microseconds(), 0, 0
	}
	w.sent = health{at: c.now, syncAge: syncAge, SlownessReport: w.monitor.Report(time.UnixMicro(c.now), syncAge)}
}

// synced notes that the oldest pending sync has ended.
func (w *watchdog) synced() {
	w.longestSync = max(w.longestSync, w.n.c.now-w.syncBegan)
	w.syncBegan = w.n.c.now
}

func (w *watchdog) probe(p peer.SlownessProbe) {
	n := w.n
	var peers []peer.SlownessPeer
	for _, other := range n.c.peers {
		if other != n && other.region == n.region && !w.suspects(other.store) {
			report := w.received[other.store].SlownessReport
			peers = append(peers, peer.SlownessPeer{Store: other.store, SlownessReport: report, RoundTrip: duration(2 * distance(n, other))})
		}
	}
	verdict := w.monitor.Observe(time.UnixMicro(n.c.now), p, len(n.leaderships) > 0, peers)
	yields := len(verdict.Successors) > 0
	if yields && !w.yielding {
		n.c.logf("%s is slow and yields to %v", n, verdict.Successors)
	}
	if yields || w.yielding {
		n.core.Yield(verdict.Successors, verdict.Quorum)
	}
	w.yielding = yields
}

// suspects reports whether a store has been unreachable for a second, or its disk is stalled while this node's is not.
func (w *watchdog) suspects(store string) bool {
	syncAge := w.received[store].syncAge
	return w.n.c.now-w.n.heard[store] > second || syncAge > stallTimeout && peer.MuchSlower(syncAge, w.sent.Delay)
}

// markUnfit marks the stores in the controller's view that are too slow to receive leaderships.
func (w *watchdog) markUnfit(view control.View) {
	reports := make([]peer.SlownessReport, len(view.Stores))
	for i, s := range view.Stores {
		if s.UUID == w.n.store {
			reports[i] = w.sent.SlownessReport
		} else if !w.suspects(s.UUID) {
			reports[i] = w.received[s.UUID].SlownessReport
		}
	}
	for i := range view.Stores {
		view.Stores[i].Unfit = !reports[i].MayLead(reports)
	}
}

// starve lets the node run for only the last run microseconds of every period, for as long as lasts returns true.
func (n *node) starve(run, period int64, lasts func() bool) {
	if !lasts() {
		return
	}
	if n.live() {
		n.freeze(period - run)
	}
	n.c.after(period, func() { n.starve(run, period, lasts) })
}

// syncTime returns how long a sync that begins now takes. A slow disk runs one at a time, which serves all that were waiting.
func (n *node) syncTime() int64 {
	now := n.c.now
	if n.slowSync == 0 {
		return n.c.between(50, n.syncDelay)
	}
	if n.slowSyncEnds-n.slowSync <= now {
		n.slowSyncEnds = max(n.slowSyncEnds, now) + n.slowSync
	}
	return n.slowSyncEnds - now
}
