package replica

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

func TestADetachedLearnerAppliesItsUncommittedEntriesAndBecomesTheOnlyVoter(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	engine, term, next := store.OpenMemory(), groupStart.term, groupStart.index+1
	data, err := (&storagev1.Entry{Term: term, StampMs: 1234, Commands: []*storagev1.Command{{LeaderStart: &storagev1.LeaderStart{Term: term}}}}).MarshalVT()
	check(err)
	b := engine.NewBatch()
	writeNewReplica(b, 1, identity{id: 9, gen: 4, conf: &raftpb.ConfState{Voters: []uint64{1, 2, 3}, Learners: []uint64{9}}}, groupStart, term)
	b.Set(tombstoneKey(1), encodeTombstone(5))
	b.Set(logKey(1, next), encodeLogRow(newEntry(raftpb.EntryNormal, term, next, data)))
	b.Set(logKey(1, next+1), encodeLogRow(newEntry(raftpb.EntryConfChangeV2, term, next+1, nil)))
	_, err = engine.Commit(b, false)
	check(err)
	check(CreateLearner(engine, 2, 9, 4))

	for range 3 {
		tails, err := ReadLogTails(engine)
		check(err)
		if want := []LogTail{{Shard: 1, Index: next + 1, Term: term}}; !slices.Equal(tails, want) {
			t.Fatalf("got %v, want %v", tails, want)
		}
		check(Detach(engine, 1))
	}
	b = engine.NewBatch()
	b.Set(tombstoneKey(3), encodeTombstone(5))
	_, err = engine.Commit(b, false)
	check(err)
	check(KeepOnly(engine, func(shard uint32) bool { return shard == 1 }))
	all, err := LoadAll(engine)
	check(err)
	if len(all) != 1 || all[0].ID != ReplayedID || all[0].Applied() != next+1 || !slices.Equal(all[0].Conf().Voters, []uint64{ReplayedID}) {
		t.Fatalf("the store has %+v", all)
	}
	if meta := rows.ReadMeta(store.NewReader(engine, 1)); meta.ClockMs != 1234 {
		t.Errorf("the entry was not applied: %v", meta)
	}
	check(CreateLearner(engine, 3, ReplayedID+1, 2)) // the new group's ids are below those that the store has removed
}
