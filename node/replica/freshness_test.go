package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/store"
	"go.etcd.io/raft/v3/raftpb"
)

// startGroup runs shard 1 with one voter on each of n stores until the test ends.
func startGroup(t *testing.T, n int) *fleet {
	f := &fleet{t: t, hosts: map[string]*fleetHost{}, changed: map[string]Conf{}}
	wanted := Wanted{Gen: 1}
	var voters []uint64
	for i := 1; i <= n; i++ {
		wanted.Replicas, voters = append(wanted.Replicas, Placed{uint64(i), storeName(i)}), append(voters, uint64(i))
	}
	t.Cleanup(f.work.Wait)
	for _, p := range wanted.Replicas {
		engine := store.OpenMemory()
		if err := Bootstrap(engine, []Seed{{Shard: 1, ID: p.ID, Voters: voters}}); err != nil {
			t.Fatal(err)
		}
		f.start(p.Store, engine).Want(1, wanted)
	}
	return f
}

// deafen drops the frames addressed to a store until the returned function is called.
func (f *fleet) deafen(name string) (heal func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.hosts[name]
	delete(f.hosts, name)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.hosts[name] = h
	}
}

func wantAge(t *testing.T, h *fleetHost, low, high time.Duration) {
	t.Helper()
	synctest.Wait()
	if age, isKnown := h.Staleness(1); !isKnown || age < low || age > high {
		t.Errorf("%s: the age is %v (known: %v), want %v to %v", h.cfg.Store, age, isKnown, low, high)
	}
}

func TestTheAgeOfAReplicaGrowsOnlyWhileItIsCutOff(t *testing.T) {
	const interval = (heartbeatTicks + 1) * TickInterval
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startGroup(t, 3)
				victim := f.leader(1, "")
				time.Sleep(time.Minute) // an idle shard is not stale
				for i := 1; i <= 3; i++ {
					wantAge(t, f.host(storeName(i)), 0, interval)
				}
				if id, _ := f.host(victim).ReplicaID(1); role == "follower" {
					victim = storeName(int(id)%3 + 1)
				}
				h := f.host(victim)
				heal := f.deafen(victim)
				time.Sleep(10 * time.Second)
				wantAge(t, h, 10*time.Second, 10*time.Second+interval)
				heal()
				time.Sleep(10 * time.Second)
				wantAge(t, h, 0, interval)
			})
		})
	}
}

func TestAnOnlyVoterIsNeverStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startGroup(t, 1)
		h := f.host(f.leader(1, ""))
		time.Sleep(time.Minute)
		wantAge(t, h, 0, 0)
		if _, isKnown := h.Staleness(2); isKnown {
			t.Error("a shard without a replica has an age")
		}
	})
}

func TestOnlyAHeartbeatWhoseCommitIndexIsAppliedMakesAFollowerCurrent(t *testing.T) {
	seedElections(t, 11)
	c, err := newCluster(11, Faults{})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.settle(); err != nil {
		t.Fatal(err)
	}
	leader := c.leader(1)
	follower, other := c.others(leader)
	r, at := follower.core.replicas.byID[1], time.Unix(1000, 0)
	applied, term := r.applied.index, r.hard.term
	for _, heartbeat := range []struct {
		name, from   string
		term, commit uint64
		isCurrent    bool
	}{
		{"from a leader that is not established", leader.name, term, 0, false},
		{"from a deposed leader", leader.name, term - 1, applied, false},
		{"from the wrong store", other.name, term, applied, false},
		{"ahead of the follower", leader.name, term, applied + 1, false},
		{"applied", leader.name, term, applied, true},
	} {
		at = at.Add(time.Second)
		follower.core.router.noteContact(heartbeat.from, PeerMessage{Shard: 1, Message: &raftpb.Message{
			Type: raftpb.MsgHeartbeat.Enum(), From: &leader.core.replicas.byID[1].id, To: &r.id,
			Term: &heartbeat.term, Index: &heartbeat.commit,
		}}, at)
		r.freshness.advance(applied)
		if got := r.freshness.currentAt; got.Equal(at) != heartbeat.isCurrent {
			t.Errorf("after a heartbeat %s at %v, the follower is current as of %v", heartbeat.name, at, got)
		}
	}
}

func TestALaggingReplicaNeverUnderstatesItsAge(t *testing.T) {
	const contacts = 3 * maxPendingContacts
	var f freshness
	for i := int64(1); i <= contacts; i++ {
		f.add(contact{commit: uint64(i), at: time.Unix(i, 0)})
	}
	if len(f.pending) != maxPendingContacts {
		t.Errorf("%d contacts are pending", len(f.pending))
	}
	for applied := int64(1); applied <= contacts; applied++ {
		want := min(applied, maxPendingContacts-1)
		if applied == contacts {
			want = contacts
		}
		if f.advance(uint64(applied)); f.currentAt.Unix() != want {
			t.Errorf("with %d applied, it is current as of contact %d, want %d", applied, f.currentAt.Unix(), want)
		}
	}
}
