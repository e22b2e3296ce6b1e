package sim

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/node/replica"
)

// network carries frames, messages and calls between nodes. cut holds the blocked directions, as pairs of sender and
// receiver names.
type network struct{ cut map[[2]string]bool }

// packet is an encoded frame and the announcement that precedes it.
type packet struct {
	frame    []byte
	announce func(to *node)
}

// send transmits a frame, which may be dropped or duplicated.
func (w *network) send(from *node, f replica.Frame) {
	c := from.c
	p := packet{replica.AppendFrame(nil, f), from.announcement()}
	if c.chance(40) {
		c.count(Dropped)
		return
	}
	w.carry(from, f.To, p)
	if c.chance(40) {
		c.count(Duplicated)
		// The duplicate may arrive after the leadership has changed.
		c.after(c.between(1, 4*second), func() { w.arrive(from, f.To, packet{bytes.Clone(p.frame), p.announce}) })
	}
}

func (w *network) carry(from *node, to string, p packet) {
	from.c.after(from.c.latency()+distance(from, from.c.byStore(to)), func() { w.arrive(from, to, p) })
}

// latency returns a random network delay, which is occasionally long while faults are injected.
func (c *cluster) latency() int64 {
	if c.chance(50) {
		c.count(Delayed)
		return c.between(2*millisecond, 800*millisecond)
	}
	return c.between(100, 2*millisecond)
}

// hold delays a frame until the partition heals, as a connection that stays open would buffer it.
func (w *network) hold(from *node, to string, p packet) {
	c := from.c
	c.count(Delayed)
	c.after(c.between(50*millisecond, 200*millisecond), func() {
		if n := c.byStore(to); n != nil && !w.open(from, n) {
			w.hold(from, to, p)
			return
		}
		w.arrive(from, to, p)
	})
}

func (w *network) arrive(from *node, to string, p packet) {
	n := from.c.byStore(to)
	if n != nil && !w.open(from, n) && from.c.chance(2) {
		w.hold(from, to, p)
		return
	}
	if n == nil || !n.up() || !w.open(from, n) {
		from.c.count(Dropped)
		return
	}
	if n.pausedUntil > from.c.now {
		if from.c.chance(2) {
			from.c.count(Dropped) // the connection broke during the stall
			return
		}
		n.after(1, func() { w.arrive(from, to, p) }) // buffered until the node resumes
		return
	}
	f, err := replica.DecodeFrame(p.frame)
	if err != nil {
		from.c.fail("frame from %s: %w", from.name, err)
		return
	}
	p.announce(n)
	for _, m := range f.Messages {
		n.core.Step(f.From, m)
	}
	n.poke()
}

// tell sends a best-effort message, such as a hint.
func (w *network) tell(from, to *node, arrive func()) {
	c := from.c
	if c.chance(20) {
		c.count(Dropped)
		return
	}
	c.after(c.between(100, 2*millisecond)+distance(from, to), func() {
		if to.live() && w.open(from, to) {
			arrive()
		}
	})
}

// word sends a message that may be lost, delayed or duplicated.
func (w *network) word(from, to *node, arrive func()) {
	c := from.c
	w.tell(from, to, arrive)
	if c.chance(6) {
		c.count(Duplicated)
		c.after(c.between(1, 2*second), func() { w.tell(from, to, arrive) })
	}
}

// sendSnapshot streams a shard's rows as they are after the current loop iteration.
func (n *node) sendSnapshot(req replica.SnapshotRequest) {
	n.c.count(SnapshotSent)
	n.c.requireEmptyRecipient(req)
	source, err := n.engine.NewSnapshot()
	if err != nil {
		n.stopped(err)
		return
	}
	var b bytes.Buffer
	if err := replica.WriteSnapshot(&b, source, req); err != nil {
		n.c.fail("%s: %w", n.name, err)
	}
	if err := source.Close(); err != nil {
		n.c.fail("%s: close snapshot: %w", n.name, err)
	}
	core := n.core
	n.c.after(n.c.between(millisecond, 300*millisecond)+distance(n, n.c.byStore(req.Store)), func() {
		arrived := n.c.deliverSnapshot(n, req, b.Bytes())
		if n.core == core {
			n.core.SnapshotSent(req, arrived)
			n.poke()
		}
	})
}

// deliverSnapshot delivers a snapshot, which may be complete, truncated or corrupt.
func (c *cluster) deliverSnapshot(from *node, req replica.SnapshotRequest, b []byte) (arrived bool) {
	to := c.byStore(req.Store)
	if to == nil || !to.live() || !c.net.open(from, to) {
		return false
	}
	spoiled := c.chance(5)
	if spoiled {
		b = bytes.Clone(b)
		if at := c.rng.IntN(len(b)); c.rng.IntN(2) == 0 {
			b = b[:at]
		} else {
			b[at] ^= 1 << c.rng.IntN(8)
		}
	}
	got, err := replica.ReadSnapshot(bytes.NewReader(b), to.engine, func(shard uint32) (uint64, bool) {
		at, ok := to.core.Inspect(shard)
		return at.ReplicaID, ok
	})
	if err != nil {
		return false
	}
	if spoiled {
		c.fail("a spoiled snapshot of shard %d was taken for whole", req.Shard)
	}
	to.core.StepSnapshot(got)
	to.poke()
	return true
}

// install puts a received snapshot into the engine.
func (n *node) install(in replica.Install) {
	if n.c.chance(20) {
		n.c.count(CrashedBeforeSync)
		n.crash(n.c.downtime())
		return
	}
	if err := n.engine.Install(in.Rows); err != nil {
		n.stopped(err)
		return
	}
	if n.c.chance(20) {
		n.c.count(CrashedAfterSync)
		n.crash(n.c.downtime())
		return
	}
	n.c.count(SnapshotInstalled)
	n.core.Installed(in.Shard, nil)
	n.c.checks.installed(n, in.Shard)
	n.poke()
}
