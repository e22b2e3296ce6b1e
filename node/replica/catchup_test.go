package replica

import "testing"

// catchUpScene is a cluster in which a snapshot of shard 1 is on its way from the leader to a lagging follower.
type catchUpScene struct {
	*cluster
	t             *testing.T
	from, lagging *member
	// index is the position of the snapshot.
	index uint64
}

func newCatchUpScene(t *testing.T, catchUpLogBytes uint64) *catchUpScene {
	t.Helper()
	seedElections(t, 11)
	c, err := newCluster(11, Faults{})
	if err != nil {
		t.Fatal(err)
	}
	c.logBytes = 4 << 10
	for _, m := range c.members {
		if err := c.start(m); err != nil {
			t.Fatal(err)
		}
		m.core.cfg.CatchUpLogBytes = catchUpLogBytes
	}
	if err := c.settle(); err != nil {
		t.Fatal(err)
	}
	s := &catchUpScene{cluster: c, t: t, from: c.leader(1)}
	s.lagging, _ = c.others(s.from)
	c.isolate(s.lagging)
	s.write(200)
	clear(c.cut)
	c.holdParcels = true
	s.passTicks(10)
	if len(c.parcels) != 1 {
		t.Fatalf("%d snapshots are in transit, want 1: %s", len(c.parcels), c.describe())
	}
	s.index = s.leading().applied.index
	return s
}

func (s *catchUpScene) leading() *replica { return s.from.core.replicas.byID[1] }

// write commits n requests, one entry each.
func (s *catchUpScene) write(n int) {
	s.t.Helper()
	want := len(s.acked) + n
	for range n {
		s.propose(s.from, 1)
		for range 4 {
			s.round()
		}
	}
	if len(s.acked) != want {
		s.t.Fatalf("%d requests are acknowledged, want %d", len(s.acked), want)
	}
}

func (s *catchUpScene) passTicks(n int) {
	for range n {
		s.tick()
		for range 6 {
			s.round()
		}
	}
}

func (s *catchUpScene) wantProtected() {
	s.t.Helper()
	status := s.from.core.statusOf(s.leading())
	if status.LogFirst > s.index+1 || status.CatchUpLogBytes <= s.logBytes {
		s.t.Fatalf("the log starts at %d and protects %d bytes; the snapshot is at %d, and the budget is %d bytes",
			status.LogFirst, status.CatchUpLogBytes, s.index, s.logBytes)
	}
}

// wantReleased checks that the leader's log is back within its ordinary budget.
func (s *catchUpScene) wantReleased(abandoned uint64) {
	s.t.Helper()
	s.round()
	if kept, protected := s.from.core.replicas.logBytes(), s.leading().catchUpBytes(); kept > s.logBytes || protected != 0 {
		s.t.Errorf("the leader keeps %d bytes of log, %d of them protected; the budget is %d", kept, protected, s.logBytes)
	}
	if got := s.from.core.Counters().CatchUpsAbandoned; got != abandoned {
		s.t.Errorf("%d catch-ups were abandoned, want %d", got, abandoned)
	}
}

// finish lets snapshots arrive, and checks that all replicas become equal.
func (s *catchUpScene) finish(wantSnapshots int) {
	s.t.Helper()
	s.holdParcels = false
	if err := s.check(); err != nil {
		s.t.Fatal(err)
	}
	if got := s.happened[snapshotSent]; got != wantSnapshots {
		s.t.Errorf("%d snapshots were sent, want %d", got, wantSnapshots)
	}
}

func TestOneSnapshotIsEnoughWhenTheLogOutgrowsItsBudget(t *testing.T) {
	s := newCatchUpScene(t, 1<<20)
	s.write(400)
	s.passTicks(2 * catchUpSilenceTicks) // a slow transfer is no reason to give up
	s.wantProtected()
	s.holdParcels = false
	s.write(100)
	s.finish(1)
	s.passTicks(1)
	s.wantReleased(0)
}

func TestTheProtectedLogIsLimited(t *testing.T) {
	const limit = 16 << 10
	s := newCatchUpScene(t, limit)
	var peak uint64
	for range 1000 {
		s.write(1)
		peak = max(peak, s.leading().catchUpBytes())
	}
	if peak > limit || peak < limit-256 {
		t.Errorf("up to %d bytes were protected, want just under %d", peak, limit)
	}
	s.wantReleased(1)
	s.finish(2)
}

func TestADeadFollowerDoesNotPinTheLog(t *testing.T) {
	s := newCatchUpScene(t, 1<<20)
	s.write(400)
	s.passTicks(heartbeatTicks)
	s.isolate(s.lagging)
	s.passTicks(catchUpSilenceTicks - electionTicks)
	s.wantProtected()
	s.passTicks(3 * electionTicks)
	s.wantReleased(1)
	s.finish(2)
}

func TestAFailedSnapshotReleasesTheLog(t *testing.T) {
	s := newCatchUpScene(t, 1<<20)
	s.write(400)
	s.wantProtected()
	s.isolate(s.lagging)
	s.deliverSnapshot()
	s.wantReleased(0)
	s.finish(2)
}

func TestAFormerLeaderReleasesTheLog(t *testing.T) {
	s := newCatchUpScene(t, 1<<20)
	s.write(400)
	s.wantProtected()
	s.from.core.HigherEpoch(1, s.leading().hard.term)
	s.wantReleased(0)
}

func TestOtherShardsAreTruncatedInsteadOfTheProtectedLog(t *testing.T) {
	s := newCatchUpScene(t, 1<<20)
	s.write(400)
	s.isolate(s.lagging) // so that shard 2 also has entries that a replica lacks
	s.passTicks(6 * electionTicks)
	for range 400 {
		s.propose(s.leader(2), 2)
		for range 4 {
			s.round()
		}
	}
	s.wantProtected()
	if other := s.from.core.replicas.byID[2].log; other.last < 400 || other.bytes > s.logBytes {
		t.Errorf("shard 2 keeps %d bytes of its %d entries; the budget is %d", other.bytes, other.last, s.logBytes)
	}
}
