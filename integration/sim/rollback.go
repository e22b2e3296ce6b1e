package sim

import (
	"maps"

	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/store"
)

// diskHistory is a node's state for detecting rollbacks. It counts syncs separately from the production tracker, so
// that the simulation knows independently which rollbacks the tracker must detect.
type diskHistory struct {
	tracker *lineage.Tracker
	// syncs counts the loop iterations that have been synced to this disk.
	syncs uint64
	// witnessed maps each other store to its sync count when it sent the latest frame received here. inFlight holds a copy of
	// that map for each loop iteration waiting for a sync, and saved is the copy for the last synced one.
	witnessed, saved map[string]uint64
	inFlight         []map[string]uint64
}

// backup is a copy of a disk, taken while its node runs or is down.
type backup struct {
	store        string
	engine       *store.Memory
	boots, syncs uint64
}

// beginRun checks the disk with the other nodes and records the start. It returns the engine that the replicas are to use.
func (n *node) beginRun() store.Engine {
	h := &n.history
	h.tracker, h.inFlight, h.witnessed = n.loadTracker(n.engine), nil, map[string]uint64{}
	maps.Copy(h.witnessed, h.saved)
	if by := n.refusedBy(h.tracker); by != nil {
		n.c.fail("R13: %s refuses the intact disk of %s", by, n)
	}
	if err := h.tracker.Begin(n.engine, n.boots, uint64(n.life)); err != nil {
		n.c.fail("%s: start: %w", n.name, err)
	}
	return h.tracker.Count(n.engine)
}

func (n *node) loadTracker(engine *store.Memory) *lineage.Tracker {
	tracker, err := lineage.Load(engine)
	if err != nil {
		n.c.fail("%s: %w", n.name, err)
		return lineage.New()
	}
	return tracker
}

// checksDisks is false if a planted fault admits disks that have lost data.
func (c *cluster) checksDisks() bool {
	return !c.cfg.Faults.RollbackUnchecked && !c.cfg.Faults.Replica.AmnesiacVoter
}

// refusedBy returns a node that has seen a later state of n's store than the tracker's history covers, or nil. A node that is
// down responds from its disk, as a starting node would.
func (n *node) refusedBy(tracker *lineage.Tracker) *node {
	if !n.c.checksDisks() {
		return nil
	}
	for _, other := range n.c.nodes {
		theirs := other.history.tracker
		if !other.up() {
			theirs = other.loadTracker(other.engine)
		}
		if other != n && !tracker.History().Covers(theirs.Seen(n.store)) {
			return other
		}
	}
	return nil
}

// syncBegun records that a loop iteration is waiting for a sync. syncDone records that the oldest such sync has finished.
func (h *diskHistory) syncBegun() { h.inFlight = append(h.inFlight, maps.Clone(h.witnessed)) }

func (h *diskHistory) syncDone() {
	h.syncs++
	h.saved, h.inFlight = h.inFlight[0], h.inFlight[1:]
}

// announcement captures n's current disk history, and returns a function that delivers it to the receiver of a frame before
// the frame is processed.
func (n *node) announcement() func(to *node) {
	life, syncs, encoded := n.life, n.history.syncs, n.history.tracker.Announcement(nil, true)
	return func(to *node) {
		if n.life != life {
			return // the connection has ended with its process
		}
		to.history.witnessed[n.store] = max(to.history.witnessed[n.store], syncs)
		history, err := lineage.Decode(encoded)
		if err == nil {
			err = to.history.tracker.Hear(n.store, history)
		}
		if err != nil && n.c.checksDisks() {
			n.c.fail("R13: %s takes %s for rolled back: %w", to, n, err)
		}
	}
}

// backUp copies a node's disk, restores the copy a few milliseconds to a few seconds later, and schedules the next backup.
func (c *cluster) backUp() {
	if !c.trouble {
		return
	}
	c.after(c.between(200*millisecond, 3*second), c.backUp)
	n := c.nodes[c.rng.IntN(len(c.nodes))]
	copied := backup{store: n.store, engine: n.engine.Crash(0), boots: n.boots, syncs: n.history.syncs + uint64(len(n.waits))}
	c.after(c.between(millisecond, 10*millisecond<<c.rng.IntN(10)), func() { n.restore(copied) })
}

// restore replaces the node's disk by a backup, if another node has received a frame that the backup cannot account for.
// Any other rollback is indistinguishable from a crash. The start must be refused, and the operator then empties the disk.
func (n *node) restore(copied backup) {
	c := n.c
	witnessed := false
	for _, other := range c.nodes {
		witnessed = witnessed || other.up() && other.history.witnessed[n.store] > copied.syncs
	}
	if !c.trouble || n.lost || n.store != copied.store || !witnessed {
		return
	}
	c.count(DiskRolledBack)
	c.logf("%s is restored from a backup of boot %d", n, copied.boots)
	switch refused := n.refusedBy(n.loadTracker(copied.engine)) != nil; {
	case refused && c.whole():
		n.lose()
	case refused: // the cluster cannot spare a disk, so the operator puts the current one back
	case !c.cfg.Faults.RollbackUnchecked:
		c.fail("R13: nobody refuses the rolled-back disk of %s", n)
	default:
		if n.up() {
			n.end(0)
		}
		n.engine = copied.engine
		c.after(c.downtime(), n.start)
	}
}
