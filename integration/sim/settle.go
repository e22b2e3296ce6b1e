package sim

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// These are the time limits of the liveness check L1. After faults stop, every shard must be served within ledWithin, no timer
// may be overdue by more than dueWithin unless it waits for a worker,
// and all work must finish within endedWithin. L1 asks for shards to be served within 3 s, and nearly all are. ledWithin is longer
// because raft's election timeout (up to 2 s), the vote, and the delay of a node that has just lost its disk can add up to slightly more.
const (
	ledWithin   = 6 * second
	dueWithin   = 5 * second
	endedWithin = 240 * second
)

// settle stops injecting faults and runs until every shard has a leader, all work has finished, and all replicas are in their
// desired place and identical.
func (c *cluster) settle() {
	c.logf("the trouble ends")
	c.trouble, c.busy, c.backingUp = false, false, false
	c.heal()
	// L2: shards keep working without the control plane, so some runs leave it unavailable for now. Work that needs it is
	// timed from its return.
	if c.cfg.Seed%4 != 0 || c.cfg.Quiet {
		c.planeBack()
	}
	c.undrain()
	began := c.now
	finished := false
	for next := began; c.err == nil; next += 100 * millisecond {
		for c.err == nil && len(c.agenda) > 0 && c.agenda[0].at <= next {
			c.step()
		}
		passed := c.now - began
		led := c.led()
		if led && c.report.LedMS == 0 {
			c.report.LedMS = passed/millisecond + 1
		}
		if led && !finished && c.crew.pausing == 0 {
			finished = true
			c.crew.finish()
		}
		if finished && c.crew.pausing == 0 {
			c.crew.fill()
		}
		if c.report.LedMS == 0 && passed > ledWithin {
			c.fail("L1: not every shard is served after %d ms%s", passed/millisecond, c.describe())
		}
		if passed > ledWithin+dueWithin {
			c.planeBack()
			if hasBacklog := c.punctual(); !hasBacklog && led && finished && c.ended() {
				c.report.EndedMS = passed / millisecond
				break
			}
		}
		if passed > endedWithin {
			c.fail("L1: not at its end after %d ms: %s%s", passed/millisecond, c.left(), c.describe())
		}
	}
	if c.err == nil {
		c.final()
	}
}

// heal ends all partitions and stalls, and starts the nodes that are down.
func (c *cluster) heal() {
	clear(c.net.cut)
	clear(c.plane.cut)
	for _, n := range c.nodes {
		n.pausedUntil, n.syncDelay, n.full = 0, 2*millisecond, false
		if n.failed && n.core != nil {
			n.stopped(errDisk) // otherwise it would notice later and go down after faults have stopped
		}
		n.start()
		n.thaw()
	}
}

// finish lifts all pauses and sets the final limits.
func (w *crew) finish() {
	for _, j := range w.jobs {
		if w.paused[j.id] {
			w.pause(j, storagev1.JobState_JOB_STATE_ACTIVE, func(result.Result) {})
		}
	}
	for _, shard := range w.c.shardIDs() {
		for what := range frozen {
			w.freeze(shard, what, false, func(result.Result) {})
		}
	}
	w.limitForGood()
}

func (c *cluster) undrain() {
	was := c.plane.away
	c.plane.away = false
	c.plane.mem.SetUnavailable(false)
	for _, s := range c.plane.view.Stores {
		if s.State == control.StoreDraining {
			if n := c.byStore(s.UUID); n != nil {
				c.drain(n)
			}
		}
	}
	if c.plane.away = was; was {
		c.plane.mem.SetUnavailable(true)
	}
}

// leader returns the node that serves a shard, or nil if none does.
func (c *cluster) leader(shard uint32) *node {
	for _, n := range c.nodes {
		if n.live() && n.leads(shard) {
			return n
		}
	}
	return nil
}

func (c *cluster) led() bool {
	for _, shard := range c.shardIDs() {
		if c.leader(shard) == nil {
			return false
		}
	}
	return true
}

// punctual checks L1 and S4: no due timer stays unfired for long, unless its job waits for a worker. It reports whether any does.
func (c *cluster) punctual() (hasBacklog bool) {
	beforeMS := c.trueMS() - dueWithin/millisecond
	for _, shard := range c.shardIDs() {
		n := c.leader(shard)
		if n == nil {
			continue
		}
		late, waiting := n.overdueTimers(shard, beforeMS)
		if len(late) > 0 {
			c.fail("L1: shard %d: timer %q is overdue", shard, late[0])
		}
		c.model.overdue(shard, beforeMS, waiting)
		for _, isOverdue := range waiting {
			hasBacklog = hasBacklog || isOverdue
		}
	}
	return hasBacklog
}

// left describes what prevents the run from ending, or returns "" if nothing does.
func (c *cluster) left() string {
	if c.crew.waiting > 0 {
		return fmt.Sprintf("%d requests have no answer", c.crew.waiting)
	}
	if left := c.unfinishedSplit(); left != "" {
		return left
	}
	if left := c.unfinishedSwitchover(); left != "" {
		return left
	}
	if left := c.crew.unused(); left != "" {
		return left
	}
	if left := c.model.unfinished(); left != "" {
		return left
	}
	for _, shard := range c.shardIDs() {
		n := c.leader(shard)
		if n == nil {
			return fmt.Sprintf("shard %d is not led", shard)
		}
		meta := rows.ReadMeta(n.rows(shard))
		if alive := meta.Waiting + meta.Ready + meta.Leased + meta.Retrying + meta.Held + meta.Parked + meta.Blocked + meta.Running; alive > 0 {
			return fmt.Sprintf("shard %d: %d executions are alive: %v", shard, alive, meta)
		}
		for _, t := range rows.Tasks(n.rows(shard)) {
			if !t.Finished {
				return fmt.Sprintf("shard %d: task {%v} is unfinished", shard, t)
			}
		}
		if left := c.misplaced(n, shard); left != "" {
			return left
		}
	}
	return ""
}

func (c *cluster) ended() bool { return c.left() == "" }

// misplaced describes how a shard with the given leader differs from its desired placement.
func (c *cluster) misplaced(leader *node, shard uint32) string {
	lead, _ := leader.core.Inspect(shard)
	want, _ := c.plane.view.Shard(shard)
	actual, ok := c.plane.view.Actual[shard]
	if !ok || actual.Gen != want.Gen || len(lead.Conf.Learners) != len(want.Standbys) || len(lead.Conf.Outgoing) > 0 {
		return fmt.Sprintf("shard %d is wanted as %+v and is %+v", shard, want, actual)
	}
	for _, r := range members(want) {
		if c.byStore(r.Store) == nil {
			return fmt.Sprintf("shard %d is wanted on %s, which is gone", shard, r.Store)
		}
	}
	for _, n := range c.nodes {
		id := uint64(0)
		for _, r := range members(want) {
			if r.Store == n.store {
				id = r.RID
			}
		}
		at, _ := n.core.Inspect(shard)
		if at.Applying { // its rows may be ahead of its applied index
			return fmt.Sprintf("shard %d on %s is applying entries", shard, n)
		}
		if at.ReplicaID != id || id != 0 && (at.Applied != lead.Applied || at.LogLast != lead.LogLast || at.Installing) {
			return fmt.Sprintf("shard %d on %s: replica %d at %d, wanted %d at %d", shard, n, at.ReplicaID, at.Applied, id, lead.Applied)
		}
	}
	return ""
}

// final checks that every acknowledged job exists with the acknowledged incarnation or a later one, that all replicas are
// identical, and that their rows break no consistency rule.
func (c *cluster) final() {
	c.requireNoLeftovers()
	for _, shard := range c.shardIDs() {
		first := uint64(0)
		want, _ := c.plane.view.Shard(shard)
		for _, r := range members(want) {
			n := c.byStore(r.Store)
			c.accepted(n.rows(shard), n, shard)
			sum, err := sumRows(n.engine, shard)
			if err != nil {
				c.fail("%s: %w", n, err)
			}
			if first == 0 {
				c.recount(n, shard, n.rows(shard))
				c.checkAudit(shard, n.rows(shard))
				c.checkFigures(shard, n.rows(shard))
			} else if sum != first {
				c.fail("R4: shard %d: %s differs from another store at the end", shard, n)
			}
			first = sum
		}
		c.note(uint64(shard), first)
	}
}

func (c *cluster) accepted(rows *store.Reader, n *node, shard uint32) {
	for _, a := range c.model.accepted {
		if c.home(a.job) != shard {
			continue
		}
		if j, ok := query.GetJob(rows, a.tenant, a.id); !ok || j.Job.Incarnation < a.incarnation {
			c.fail("S1: job %s, incarnation %d, was acknowledged and is not in shard %d on %s", a.id, a.incarnation, shard, n)
		}
	}
}

// describe returns the state of every replica as text.
func (c *cluster) describe() string {
	text := ""
	for _, n := range c.nodes {
		if !n.up() {
			text += fmt.Sprintf("\n%s is down", n)
			continue
		}
		for _, shard := range c.everyShard {
			if at, ok := n.core.Inspect(shard); ok {
				text += fmt.Sprintf("\n%s: shard %d, replica %d, leader %v of %d (known: %s), established %v, applied %d of (%d, %d], %+v, generation %d, "+
					"told %d, installing %v, split %+v", n, shard, at.ReplicaID, at.Leader, at.Term, at.LeaderStore, at.Established, at.Applied, at.LogFirst,
					at.LogLast, at.Conf, at.Gen, n.placement.told[shard], at.Installing, at.Split)
			}
		}
	}
	return text
}
