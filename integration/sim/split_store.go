package sim

import (
	"context"

	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// splitStore is a node's side of splits: it paces and verifies the local copy, reports on it, and removes retired parents. Every start
// of the node makes a new one.
type splitStore struct {
	n *node
	// verifications holds the state of the copy's checks by their ids. checking counts those that have not finished.
	verifications map[string]*clusterv1.VerificationResponse
	checking      int
}

// startSplits starts the tasks that every node runs for splits.
func (n *node) startSplits() {
	n.splits = &splitStore{n: n, verifications: map[string]*clusterv1.VerificationResponse{}}
	n.spawn(n.splits.copyRows)
	n.spawn(n.splits.followRecord)
	n.spawn((&splitDriver{n: n}).run)
	n.every(mapEvery, n.broadcastMap)
	n.every(second, n.reacquire)
}

// reacquire records the node's leaderships again after its lease has expired, as a real node does. A split waits for those records.
func (n *node) reacquire() {
	for _, id := range n.c.everyShard {
		if l := n.leaderships[id]; l != nil && n.c.plane.view.Leaders[id] == "" {
			n.acquire(id, l.term)
		}
	}
}

func (s *splitStore) copyRows() {
	for n := s.n; ; n.poke() {
		n.await(n.core.Copying)
		n.sleep(n.c.between(millisecond, 15*millisecond))
		n.core.CopyPiece()
	}
}

// verify checks the copy for a coordinator's Verify command, and reports the result after a while. It checks M2: a copy is wrong
// only if the simulation has corrupted it or damaged the parent.
func (s *splitStore) verify(v replica.Verify) {
	n, c := s.n, s.n.c
	at, _ := n.core.Inspect(v.Shard)
	// Nothing would detect the corruption of a copy that has passed a check.
	if at.Split.Copy == replica.CopyComplete && s.checking == 0 && !n.failed && c.trouble && c.rng.IntN(40) == 0 {
		s.corrupt(split.Of(v.Shard, at.Split))
	}
	check, err := replica.CheckCopy(context.Background(), n.engine, v.Shard)
	switch {
	case err != nil && n.failed:
		return
	case err != nil:
		c.fail("%s: %w", n, err)
	case check.Problem == "":
	case c.checks.corrupted[seatOf(at.Split.Heir, n.store)], c.model.shards[v.Shard].damage.covers(v.Index):
		c.count(CopyRejected)
	default:
		c.fail("M2: shard %d at %d on %s: %s", v.Shard, v.Index, n, check.Problem)
	}
	s.verifications[v.ID] = &clusterv1.VerificationResponse{State: clusterv1.VerificationState_VERIFICATION_STATE_PENDING, Index: v.Index}
	s.checking++
	n.after(c.between(millisecond, 200*millisecond), func() {
		s.checking--
		s.verifications[v.ID] = split.VerificationOf(check, v.Index)
		n.core.CopyChecked(check)
		n.poke()
	})
}

// corrupt deletes a row from the local copy.
func (s *splitStore) corrupt(of shard.Split) {
	s.n.c.checks.corrupted[seatOf(of.Heir, s.n.store)] = true
	s.n.loseRow(oneOf(s.n.c, of.Heir, of.Other))
}

func (s *splitStore) report(parent uint32, verification string) *split.Report {
	at, _ := s.n.core.Inspect(parent)
	report := split.ReportOf(at.Status, s.n.shards.Current())
	report.Verification = s.verifications[verification]
	return report
}

// sealed learns the next map from a local replica, unless the node has missed an earlier split.
func (s *splitStore) sealed(e replica.Event) {
	n := s.n
	n.c.logf("%s has sealed shard %d: %+v", n, e.Shard, e.Split)
	if e.Split.Copy != replica.ChildrenStarted {
		n.c.count(ChildrenDerived)
	}
	if next, err := n.shards.Current().Apply(split.Of(e.Shard, e.Split)); err == nil {
		n.learnMap(next)
	}
}

// followRecord applies each change of the control plane's record, after a delay.
func (s *splitStore) followRecord() {
	n, seen := s.n, int64(0)
	for {
		n.await(func() bool { return n.c.plane.split.Revision != seen })
		n.sleep(n.c.latency())
		state, ok := n.c.plane.readSplit(n)
		if !ok {
			n.sleep(second)
			continue
		}
		seen = state.Record.Revision
		n.learnMap(state.Map)
		isKept := false
		for _, past := range state.Map.Splits() {
			switch {
			case !split.IsObsolete(state.Record, state.Map, past.Parent):
			case s.mustKeep(past.Parent):
				isKept = true
				s.detach(past.Parent)
			default:
				s.retire(past.Parent)
			}
		}
		n.after(microsecond, n.reconcile)
		if isKept {
			seen = 0
			n.sleep(200 * millisecond)
		}
	}
}

func (s *splitStore) mustKeep(parent uint32) bool {
	n := s.n
	return split.Holdings{Store: n.store, Map: n.shards.Current(), Desired: n.placement.wanted, StatusOf: func(id uint32) replica.Status {
		at, _ := n.core.Inspect(id)
		return at.Status
	}}.MustKeep(parent)
}

// detach lets the descendants of a parent that is kept be created from snapshots, unless the parent is about to create them.
func (s *splitStore) detach(parent uint32) {
	n, isDone := s.n, false
	n.c.count(ParentKept)
	n.core.Detach(parent, func(err error) { n.placement.detached[parent], isDone = err == nil, true })
	n.poke()
	n.await(func() bool { return isDone })
}

// retire removes the local replica of a parent, if there is one, and waits until it is gone.
func (s *splitStore) retire(parent uint32) {
	n := s.n
	if at, ok := n.core.Inspect(parent); ok {
		if at.Split.Copy != replica.ChildrenStarted {
			n.c.count(SealMissed)
		}
		n.remove(parent, at.ReplicaID)
		n.poke()
	}
	n.await(func() bool { return !n.has(parent) })
}
