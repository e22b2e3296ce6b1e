package replica

import (
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// regionCluster has voters 1 to 3, standbys 4 to 6, each on the store of that number, and an empty store 7.
func regionCluster(t *testing.T, seed uint64, configure func(*Config)) *cluster {
	t.Helper()
	c := calmCluster(t, seed, 4)
	c.configure = configure
	for _, m := range c.members {
		if err := c.start(m); err != nil {
			t.Fatal(err)
		}
	}
	for shard := range c.plane.shards {
		c.desire(shard, []uint64{1, 2, 3}, []uint64{4, 5, 6})
	}
	if err := c.check(); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *cluster) desire(shard uint32, voters, standbys []uint64) {
	place := func(ids []uint64) (placed []Placed) {
		for _, id := range ids {
			placed = append(placed, Placed{id, storeName(int(id))})
		}
		return placed
	}
	p := c.plane.shards[shard]
	p.wanted = Wanted{Gen: p.wanted.Gen + 1, Replicas: place(voters), Standbys: place(standbys)}
}

func (c *cluster) swap(shard uint32) {
	w := &c.plane.shards[shard].wanted
	w.Gen, w.Replicas, w.Standbys = w.Gen+1, w.Standbys, w.Replicas
}

// stop cuts a store off, and makes the others suspect it.
func (c *cluster) stop(n int) {
	c.isolate(c.member(storeName(n)))
	for _, m := range c.members {
		m.core.Suspect(storeName(n), m.name != storeName(n))
	}
}

// runUntil runs the cluster and its control plane, with a tick after every eighth round, until holds returns true. It returns the
// number of rounds.
func (c *cluster) runUntil(t *testing.T, holds func() bool) int {
	t.Helper()
	for round := range 4000 {
		if holds() {
			return round
		}
		if err := c.place(); err != nil || c.err != nil {
			t.Fatal(err, c.err)
		}
		if c.round(); round%8 == 7 {
			c.tick()
		}
	}
	t.Fatalf("the condition was never met:%s", c.describe())
	return 0
}

func (c *cluster) isPublished() bool {
	p := c.plane.shards[1]
	return p.actual.gen == p.wanted.Gen
}

func (c *cluster) write(n int) {
	for range n {
		c.propose(c.leader(1), 1)
		for range 4 {
			c.round()
		}
	}
}

func (c *cluster) wantConf(t *testing.T, got Conf, voters, learners []uint64) {
	t.Helper()
	if !sameConf(got, Conf{Voters: voters, Learners: learners}) {
		t.Fatalf("configuration is %+v, want voters %v and learners %v%s", got, voters, learners, c.describe())
	}
}

func TestStandbysStayLearnersAndNeverCampaign(t *testing.T) {
	c := regionCluster(t, 1, nil)
	c.onTurn = func(m *member, turn Turn) {
		for _, f := range turn.Frames {
			for _, pm := range f.Messages {
				if kind := pm.Message.GetType(); pm.Message.GetFrom() > 3 && (kind == raftpb.MsgPreVote || kind == raftpb.MsgVote) {
					t.Fatalf("%s campaigns", m.name)
				}
			}
		}
	}
	for n := 1; n <= 3; n++ {
		c.stop(n)
	}
	for range 50 {
		c.tick()
		c.round()
	}
	if err := c.check(); err != nil {
		t.Fatal(err)
	}
	c.wantConf(t, c.plane.shards[1].actual.conf, []uint64{1, 2, 3}, []uint64{4, 5, 6})
}

func TestAHomeThatHasLostAVoterCanBeLeft(t *testing.T) {
	c := regionCluster(t, 2, nil)
	c.desire(1, []uint64{1, 2, 3}, []uint64{4})
	c.runUntil(t, c.isPublished)
	leader := c.leader(1).core.replicas.byID[1]
	c.stop(int(leader.id)%3 + 1)
	c.desire(1, []uint64{1, 2, 3}, []uint64{4, 5, 6})
	c.runUntil(t, func() bool { return len(leader.conf.GetLearners()) == 3 })
	c.swap(1)
	c.runUntil(t, c.isPublished)
	c.wantConf(t, c.plane.shards[1].actual.conf, []uint64{4, 5, 6}, []uint64{1, 2, 3})
}

func TestAStandbyIsReplacedWhileAVoterIsDown(t *testing.T) {
	c := regionCluster(t, 2, nil)
	c.desire(1, []uint64{1, 2, 3}, []uint64{4})
	c.runUntil(t, c.isPublished)
	leader := c.leader(1).core.replicas.byID[1]
	c.stop(int(leader.id)%3 + 1)
	c.desire(1, []uint64{1, 2, 3}, []uint64{7})
	c.runUntil(t, func() bool { return slices.Contains(leader.conf.GetLearners(), 7) })
}

func TestDeadStandbysBlockNothing(t *testing.T) {
	c := regionCluster(t, 2, nil)
	c.desire(1, []uint64{1, 2, 3}, []uint64{4, 5})
	c.runUntil(t, c.isPublished)
	for n := 4; n <= 6; n++ {
		c.stop(n)
	}
	// The leader is replaced, so the leadership is transferred too. Standby 8 is added on a dead store.
	gone := c.leader(1).core.replicas.byID[1].id
	voters := append(slices.DeleteFunc([]uint64{1, 2, 3}, func(id uint64) bool { return id == gone }), 7)
	c.desire(1, voters, []uint64{4, 5})
	w := &c.plane.shards[1].wanted
	w.Standbys = append(w.Standbys, Placed{8, storeName(6)})
	c.runUntil(t, c.isPublished)
	c.wantConf(t, c.plane.shards[1].actual.conf, voters, []uint64{4, 5, 8})
	c.write(1)
	c.read(c.leader(1), 1)
	c.runUntil(t, func() bool { return len(c.acked) == 1 && c.happened[readDone] == 1 })
	if err := c.check(); err != nil {
		t.Fatal(err)
	}
}

func TestSwitchoverIsOneTransferThatDoesNotTimeOut(t *testing.T) {
	for seed := range uint64(4) {
		c := regionCluster(t, seed, nil)
		old := c.leader(1).core.replicas.byID[1]
		term, snapshots := old.hard.term, c.happened[snapshotSent]
		c.desire(1, []uint64{5, 6, 4}, []uint64{1, 2, 3})
		c.runUntil(t, func() bool { return old.transferTicks > 0 })
		// No tick follows, so nothing can time out or be repeated.
		c.until(t, 100, false, func() bool {
			l := c.leader(1)
			return l != nil && sameIDs(l.core.replicas.byID[1].view.Voters, []uint64{4, 5, 6})
		})
		c.runUntil(t, c.isPublished)
		c.wantConf(t, c.plane.shards[1].actual.conf, []uint64{4, 5, 6}, []uint64{1, 2, 3})
		if r := c.leader(1).core.replicas.byID[1]; r.id != 5 || r.hard.term != term+1 || c.happened[snapshotSent] != snapshots {
			t.Errorf("replica %d leads in term %d after %d, with %d snapshots", r.id, r.hard.term, term, c.happened[snapshotSent]-snapshots)
		}
	}
}

// A reversal at any step ends in the original configuration, without a snapshot. So does one during which any store crashes.
func TestSwitchoverIsReversedAtEveryStep(t *testing.T) {
	for step := 0; step < 24; step++ {
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			c := regionCluster(t, uint64(step), nil)
			old, snapshots := c.leader(1).core.replicas.byID[1], c.happened[snapshotSent]
			c.swap(1)
			c.runUntil(t, func() bool { return old.members.changeIn > 0 || len(old.view.Outgoing) > 0 })
			for range step {
				if l := c.leader(1); l != nil {
					c.propose(l, 1)
				}
				c.round()
			}
			if step%2 == 1 {
				if err := c.crash(c.members[step/2%6]); err != nil {
					t.Fatal(err)
				}
			}
			c.swap(1)
			if err := c.check(); err != nil {
				t.Fatal(err)
			}
			c.wantConf(t, c.plane.shards[1].actual.conf, []uint64{1, 2, 3}, []uint64{4, 5, 6})
			if n := c.happened[snapshotSent] - snapshots; n > 0 {
				t.Errorf("%d snapshots were sent", n)
			}
		})
	}
}

func TestSwitchoverEndsAlthoughANewVoterDies(t *testing.T) {
	c := regionCluster(t, 3, nil)
	old := c.leader(1).core.replicas.byID[1]
	c.swap(1)
	c.runUntil(t, func() bool { return len(old.view.Outgoing) > 0 })
	c.stop(4)
	c.runUntil(t, func() bool { return !old.votes() })
	c.wantConf(t, old.view, []uint64{4, 5, 6}, []uint64{1, 2, 3})
}

func TestSwitchoverWaitsForALaggingStandby(t *testing.T) {
	c := regionCluster(t, 4, nil)
	leader := c.leader(1)
	c.swap(1)
	// The standby responds to heartbeats, but its disk is stuck, so that it lacks a few entries for a long time.
	slow := c.member(storeName(4))
	c.onTurn = func(m *member, _ Turn) {
		if m == slow && len(m.waits) > 0 {
			m.core.unsynced[len(m.core.unsynced)-1].responses = nil
		}
	}
	c.write(3)
	rounds := 0
	c.runUntil(t, func() bool { rounds++; return rounds > 8*3*caughtUpTicks })
	c.wantConf(t, leader.core.replicas.byID[1].view, []uint64{1, 2, 3}, []uint64{4, 5, 6})
}

func TestLogIsKeptForAStandbyOnlyForAWhile(t *testing.T) {
	const tail = 2 << 10
	c := regionCluster(t, 5, func(cfg *Config) { cfg.LogTailBytes = tail })
	snapshots := c.happened[snapshotSent]
	c.stop(4)
	c.write(200)
	if err := c.check(); err != nil || c.happened[snapshotSent] != snapshots {
		t.Fatalf("%d snapshots after a brief absence (%v)", c.happened[snapshotSent]-snapshots, err)
	}
	c.stop(4)
	for range standbySilenceTicks + 2*electionTicks {
		c.tick()
		c.round()
		c.round()
	}
	c.write(200)
	for _, m := range c.members[:3] {
		if kept := m.core.replicas.logBytes(); kept > 2*tail {
			t.Errorf("%s keeps %d bytes of log for a dead standby", m.name, kept)
		}
	}
	if err := c.check(); err != nil {
		t.Fatal(err)
	}
}

// Entries that wait for a distant standby's window stay in memory, beyond the shard's share of the cache.
func TestDistantStandbyIsServedFromMemory(t *testing.T) {
	c := regionCluster(t, 6, func(cfg *Config) { cfg.LogCacheBytes = 1 << 10 * simShards })
	r := c.leader(1).core.replicas.byID[1]
	c.member(storeName(4)).paused = 1
	c.write(maxInflightMessages + 40)
	pr, _ := r.progress(4)
	if r.log.recentBytes <= c.leader(1).core.retention.keepInMemory(r) || pr.Next < r.log.firstRecent() {
		t.Errorf("the cache has %d bytes from entry %d on, and the standby needs %d", r.log.recentBytes, r.log.firstRecent(), pr.Next)
	}
	c.write(200)
	if cached, limit := c.leader(1).core.replicas.cachedBytes(), 2*c.leader(1).core.cfg.LogCacheBytes; cached > limit {
		t.Errorf("the cache has %d bytes, above %d", cached, limit)
	}
}

// A standby's read needs no heartbeat or later write, and does not make the leader announce every commit.
func TestStandbyReadsCheaply(t *testing.T) {
	c := regionCluster(t, 7, nil)
	standby, announcements := c.member(storeName(4)), 0
	c.onTurn = func(_ *member, turn Turn) {
		for _, f := range turn.Frames {
			for _, pm := range f.Messages {
				if f.To == standby.name && pm.Shard == 1 && pm.Message.GetType() == raftpb.MsgApp && len(pm.Message.Entries) == 0 {
					announcements++
				}
			}
		}
	}
	for reads := 1; reads <= 3; reads++ {
		c.write(20)
		c.read(standby, 1)
		c.until(t, 10, false, func() bool { return c.happened[followerRead] == reads })
	}
	if announcements > 3 {
		t.Errorf("%d commits were announced for 3 reads", announcements)
	}
}

func TestVotersGetSnapshotsBeforeStandbys(t *testing.T) {
	c := calmCluster(t, 8, 4)
	leader := c.leader(1)
	c.until(t, 200, true, func() bool {
		if l := c.leader(2); l != nil {
			l.core.TransferLeader(2, leader.core.replicas.byID[1].id)
		}
		return c.leader(2) == leader
	})
	var order []uint64
	c.onTurn = func(_ *member, turn Turn) {
		for _, req := range turn.Snapshots {
			order = append(order, req.To)
		}
	}
	c.holdParcels = true
	c.desire(1, []uint64{1, 2, 3}, []uint64{4, 5, 6})
	c.runUntil(t, func() bool { return c.isPublished() && len(order) == 1 })
	c.desire(2, []uint64{1, 2, 3, 7}, nil)
	c.runUntil(t, func() bool { return leader.core.replicas.byID[1].log.yields })
	c.holdParcels = false
	if err := c.check(); err != nil || len(order) != 4 || order[1] != 7 {
		t.Errorf("snapshots went to %v (%v)", order, err)
	}
}
