package sim

import (
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// maxShards is the number of shards at which the operator stops splitting.
	maxShards = 5
	// splitClockSpeed is how much faster a coordinator's clock runs while faults are injected, so that its timeouts expire in a short
	// run. Afterwards the clock runs normally, so that no timeout hides a split that is stuck.
	splitClockSpeed = 20
)

// operateSplits is an operator who starts one split after another through random nodes.
func (w *crew) operateSplits() {
	c := w.c
	if !c.busy {
		return
	}
	c.after(c.between(50*millisecond, 400*millisecond), w.operateSplits)
	if n := oneOf(c, c.nodes...); n.live() && len(c.shardIDs()) < maxShards {
		// In a saturated run, the operator usually waits for a backlog.
		if parent := c.randomShard(); !c.cfg.Saturated || c.hasPostponedSpill(parent) || c.rng.IntN(10) == 0 {
			n.spawn(func() { n.startSplit(parent) })
		}
	}
}

func (c *cluster) hasPostponedSpill(shard uint32) bool {
	n := c.leader(shard)
	return n != nil && rows.IsDeferring(rows.ReadMeta(n.rows(shard)), n.clockMS())
}

// startSplit serves an operator's request, which may be refused. It must run as a task.
func (n *node) startSplit(parent uint32) {
	c := n.c
	state, ok := c.plane.readSplit(n)
	if !ok {
		return
	}
	metas := map[uint32]*storagev1.Meta{}
	for _, id := range state.Map.Shards() {
		if leader := c.leader(id); leader != nil {
			metas[id] = rows.ReadMeta(leader.rows(id))
		}
	}
	n.collectReports(state, parent, "")
	r, err := split.Plan(state, metas, backend.SplitRequest{Shard: parent, LoosenKeyLimits: true})
	if err != nil {
		c.logf("%s refuses a split: %v", n, err)
		return
	}
	c.plane.putSplit(n, r)
}

// cancelSplit is startSplit for a request to cancel the running split.
func (n *node) cancelSplit() {
	state, ok := n.c.plane.readSplit(n)
	if !ok {
		return
	}
	n.sleep(n.c.latency())
	if r, err := split.Cancel(state.Record, state.Map, state.Record.Parent); err == nil && r != state.Record {
		n.c.plane.putSplit(n, r)
	}
}

// collectReports completes state with the reports of the parent's stores, which are taken at different times and may be lost.
func (n *node) collectReports(state *split.Cluster, parent uint32, verification string) {
	c := n.c
	state.Placement, state.Reports = c.plane.view, map[string]*split.Report{}
	for _, store := range state.Stores(parent) {
		if to := c.byStore(store); to != nil && to.live() && c.net.open(n, to) && c.net.open(to, n) && !c.chance(40) {
			state.Reports[store] = to.splits.report(parent, verification)
		}
		n.sleep(c.latency())
	}
	state.NowMS = c.trueMS() + (splitClockSpeed-1)*c.troubleUntil/millisecond
}

// splitDriver carries out the steps of the real coordinator while its node is the controller. A step that has begun is completed even
// if the controller has changed, so two coordinators sometimes act at once.
type splitDriver struct {
	n           *node
	coordinator split.Coordinator
}

func (d *splitDriver) run() {
	for n, c := d.n, d.n.c; ; n.sleep(c.between(10*millisecond, 100*millisecond)) {
		n.await(func() bool { return c.plane.officer == n.store && c.plane.split.IsRunning() })
		d.step()
	}
}

func (d *splitDriver) step() {
	n, c := d.n, d.n.c
	state, ok := c.plane.readSplit(n)
	if !ok {
		return
	}
	n.collectReports(state, state.Record.Parent, d.coordinator.VerificationID())
	action := d.coordinator.Step(&split.Observation{Cluster: *state, LocalMap: n.shards.Current(), Held: c.backingUp})
	if action != (split.Action{}) && c.chance(20) || action.Command.GetSealSplit() != nil && c.chance(3) {
		n.sleep(c.between(millisecond, 2*second))
	}
	switch {
	case action.Record != nil:
		c.plane.putSplit(n, *action.Record)
	case action.Command != nil:
		if c.trouble && c.rng.IntN(4) == 0 {
			c.repeatLater(state.Record.Parent, action.Command.CloneVT())
		}
		if result, err := n.sendOnce(state.Record.Parent, action.Command); err == nil {
			d.coordinator.Applied(action.Command, result)
		}
	}
}

// repeatLater sends a coordinator's command again after a long time, like a former controller that resumes from a stall.
func (c *cluster) repeatLater(parent uint32, cmd *storagev1.Command) {
	n := oneOf(c, c.nodes...)
	n.after(c.between(millisecond, 3*second), func() {
		n.spawn(func() { _, _ = n.sendOnce(parent, cmd) }) // the model checks its effect
	})
}

func (n *node) sendOnce(shard uint32, cmd *storagev1.Command) (result.Result, error) {
	ctx, cancel := env{n}.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return n.routing.do(ctx, shard, cmd)
}

// readSplit returns the record and the map, or false if the node cannot reach the control plane.
func (p *plane) readSplit(n *node) (*split.Cluster, bool) {
	return &split.Cluster{Record: p.split, Map: p.published}, !p.away && !p.cut[n.name]
}

// putSplit writes the record on behalf of a node, which learns the outcome from its next read.
func (p *plane) putSplit(n *node, r control.SplitRecord) {
	c, s := n.c, p.reach(n)
	if s == nil {
		return
	}
	err := s.plane.PutSplit(context.Background(), r)
	if p.done(c); p.odd(err) && !errors.Is(err, control.ErrRecordChanged) && !errors.As(err, new(*control.GenError)) {
		c.fail("%s: %w", n, err)
	}
	before := p.split
	stored, m, err := p.audit.GetSplit(context.Background())
	if err == nil {
		p.published, err = m.ShardMap()
	}
	if err != nil {
		c.fail("read the split: %w", err)
	}
	if p.split = stored; stored.Phase != before.Phase {
		c.logf("%s records the split %+v as %s: %s", n, stored.Split, stored.Phase, stored.Message)
		c.checkPhase(stored)
		c.upsetSplit(stored.Phase)
	}
}
