package sim

import (
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// request is a client's command, which is retried until there is a result.
type request struct {
	// shard is where the command is addressed. It may be retired, which leaves the command to the regrouper.
	shard uint32
	// build makes the command for each attempt, from the rows of the presumed leader of the shard that source returns. If it
	// returns nil, the request ends with an empty result.
	build  func(*node) *storagev1.Command
	source func() uint32
	answer func(result.Result)
}

// ask sends a command for a shard through the router of a random node.
func (w *crew) ask(shard uint32, build func(*node) *storagev1.Command, answer func(result.Result)) {
	w.waiting++
	w.try(request{shard, build, func() uint32 { return shard }, answer})
}

// askAbout is ask for a command that is built from the rows of a job, wherever splits have taken them.
func (w *crew) askAbout(j job, build func(*node) *storagev1.Command, answer func(result.Result)) {
	w.waiting++
	w.try(request{j.shard, build, func() uint32 { return w.c.home(j) }, answer})
}

func (w *crew) try(req request) { w.tryAt(context.Background(), w.c.anyNode(), req) }

// anyNode returns a random node, which may be down.
func (c *cluster) anyNode() *node { return c.nodes[c.rng.IntN(len(c.nodes))] }

// tryAt makes one attempt through n, and any further ones through random nodes.
func (w *crew) tryAt(ctx context.Context, n *node, req request) {
	c, open := w.c, true
	answer := func(r result.Result) {
		open = false
		w.waiting--
		req.answer(r)
	}
	again := func() {
		if open {
			open = false
			c.count(Retried)
			w.try(req)
		}
	}
	timeout := c.between(second, 2*second)
	c.after(timeout, again)
	if !n.live() {
		return
	}
	cmd := req.build(w.leaderKnownTo(n, req.source()))
	if cmd == nil {
		answer(result.Result{})
		return
	}
	n.spawn(func() {
		ctx, cancel := env{n}.WithTimeout(ctx, time.Duration(timeout)*time.Microsecond)
		defer cancel()
		r, err := n.routing.do(ctx, n.knownAncestor(req.shard), cmd)
		if c.chance(20) {
			c.count(AnswerLost)
			return
		}
		c.after(c.between(100, 2*millisecond), func() {
			switch {
			case !open:
			case isSealed(r):
				c.fail("M1: the refusal of a sealed shard reached a client of %s", n)
			case shard.IsRetired(err) && c.layout.IsRetired(req.shard):
				open = false
				w.repeatForChildren(req.shard, cmd, answer)
			case r.Refusal != nil && r.Refusal.Message == quarantine.Refusal().Message: // retried after the timeout
			case err != nil, isMoved(r) && cmd.Repair == nil: // an outdated repair needs a new diagnosis
				c.after(c.between(10*millisecond, 100*millisecond), again)
			default:
				answer(r)
			}
		})
	})
}

// repeatForChildren repeats a command about a whole shard that has been split, as its caller in a real node does.
func (w *crew) repeatForChildren(parent uint32, cmd *storagev1.Command, answer func(result.Result)) {
	switch s, _ := w.c.layout.SplitOf(parent); {
	case cmd.Repair != nil: // each child needs a diagnosis of its own
		answer(result.Result{})
	case cmd.PutAudit != nil:
		w.send(s.Heir, cmd, answer)
	default:
		w.send(s.Heir, cmd, func(result.Result) { w.send(s.Other, cmd, answer) })
	}
}

func isSealed(r result.Result) bool { return r.Refusal != nil && r.Refusal.Code == result.Sealed }

// isMoved reports whether the leader's hint was out of date.
func isMoved(r result.Result) bool {
	if r.Refusal != nil {
		return r.Refusal.Code == result.Moved || r.Refusal.Code == result.StaleTerm
	}
	return len(r.Items) == 1 && r.Items[0].Refusal != nil && r.Items[0].Refusal.Code == result.Moved
}

// leader returns the shard's leader according to a random node, or nil if that node is down or stalled.
func (w *crew) leader(shard uint32) *node {
	n := w.c.nodes[w.c.rng.IntN(len(w.c.nodes))]
	if !n.live() {
		return nil
	}
	return w.leaderKnownTo(n, shard)
}

// leaderKnownTo returns the shard's leader according to n if n can reach it, and otherwise n.
func (w *crew) leaderKnownTo(n *node, shard uint32) *node {
	if to := w.c.byStore(n.routing.leader(shard)); to != nil && to.live() && w.c.net.open(n, to) {
		return to
	}
	return n
}
