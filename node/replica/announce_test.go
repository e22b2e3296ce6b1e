package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// threeVoters starts a group of three, and returns its leader and a follower once it is idle.
func threeVoters(t *testing.T) (f *fleet, leader, follower string) {
	f = &fleet{t: t, hosts: map[string]*fleetHost{}, changed: map[string]Conf{}}
	wanted := Wanted{Gen: 1, Replicas: []Placed{{1, "store-1"}, {2, "store-2"}, {3, "store-3"}}}
	for _, p := range wanted.Replicas {
		engine := store.OpenMemory()
		if err := Bootstrap(engine, []Seed{{Shard: 1, ID: p.ID, Voters: []uint64{1, 2, 3}}}); err != nil {
			t.Fatal(err)
		}
		f.start(p.Store, engine).Want(1, wanted)
		t.Cleanup(func() { f.end(p.Store) })
	}
	if leader, follower = f.leader(1, ""), "store-1"; leader == follower {
		follower = "store-2"
	}
	time.Sleep(time.Second + TickInterval/2)
	return f, leader, follower
}

func TestAFollowerSyncsOncePerEntryAndAppliesByTheNextHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, leader, follower := threeVoters(t)
		before := f.host(follower).Counters()
		for range 5 {
			f.do(leader, 1)
			synctest.Wait()
		}
		time.Sleep((heartbeatTicks + 1) * TickInterval)
		after := f.host(follower).Counters()
		if syncs, applied := after.Syncs-before.Syncs, after.EntriesApplied-before.EntriesApplied; syncs != 5 || applied != 5 {
			t.Errorf("%d syncs and %d entries applied, want 5 of each", syncs, applied)
		}
	})
}

func TestAReadAtAFollowerDoesNotWaitForAHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, leader, follower := threeVoters(t)
		before, began := f.host(follower).Counters().EntriesApplied, time.Now()
		for i := range uint64(20) {
			f.do(leader, 1)
			if err := f.host(follower).Read(t.Context(), 1, false); err != nil {
				t.Fatal(err)
			}
			if applied := f.host(follower).Counters().EntriesApplied - before; applied != i+1 || time.Since(began) != 0 {
				t.Fatalf("after write %d, the read saw %d entries and took %v", i+1, applied, time.Since(began))
			}
		}
	})
}

func TestTheLeaderReportsAReadAtAnyVoterAndTheReaderItsNextEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, leader, follower := threeVoters(t)
		for i, reader := range []string{leader, follower} {
			if err := f.host(reader).Read(t.Context(), 1, false); err != nil {
				t.Fatal(err)
			}
			if atLeader, atFollower := f.host(leader).reads.Load(), f.host(follower).reads.Load(); atLeader != int64(i+1) || atFollower != 0 {
				t.Errorf("after a read at %s, the leader has reported %d reads and the follower %d", reader, atLeader, atFollower)
			}
			synctest.Wait()
			before := f.host(reader).advances.Load()
			f.do(leader, 1)
			synctest.Wait()
			if advances := f.host(reader).advances.Load() - before; advances != 1 {
				t.Errorf("%s has reported one entry %d times", reader, advances)
			}
		}
	})
}

func TestALeaderSyncsOnceIfItsFollowersAreFaster(t *testing.T) {
	c := newTrio(t, 0)
	leader, isDone := c.cores[0], false
	before := leader.Counters().Syncs
	leader.Propose(shard.Command{Shard: 1, Command: createDueJob("a"), Done: func(_ result.Result, err error) { isDone = err == nil }})
	slow, err := leader.Turn(c.stamp)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range slow.Frames {
		c.pass(f)
	}
	if c.run(); isDone {
		t.Fatal("the entry was applied before the leader's sync")
	}
	leader.SyncDone(slow.Seq)
	c.run()
	if syncs := leader.Counters().Syncs - before; syncs != 1 || !isDone {
		t.Errorf("%d syncs, want 1; done: %v", syncs, isDone)
	}
}
