package replica

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

func TestTheLogIsAppliedBeforeTheRowsAreAmended(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	engine := store.OpenMemory()
	check(Bootstrap(engine, []Seed{{Shard: 1, ID: 1, Voters: []uint64{1, 2, 3}}}))
	b := engine.NewBatch()
	for i, command := range []*storagev1.Command{
		{LeaderStart: &storagev1.LeaderStart{Term: groupStart.term}},
		{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
			Tenant: "t", JobId: "a", Hash: make([]byte, 8), Schedule: &storagev1.Schedule{AtMs: 9000}, CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
			Template: &storagev1.Template{Queue: "q", LeaseMs: 1000, RetentionMs: 1000, Retry: &storagev1.RetryPolicy{MaxAttempts: 1}},
		}}}},
	} {
		data, err := (&storagev1.Entry{Term: groupStart.term, StampMs: 1000, Commands: []*storagev1.Command{command}}).MarshalVT()
		check(err)
		index := groupStart.index + 1 + uint64(i)
		b.Set(logKey(1, index), encodeLogRow(newEntry(raftpb.EntryNormal, groupStart.term, index, data)))
	}
	_, err := engine.Commit(b, false)
	check(err)
	raise := func(rows rows.State) { fsm.BeginHistory(rows, 5000) }
	if ApplyAndAmend(engine, 1, raise) == nil {
		t.Fatal("the rows of one replica among three were amended")
	}

	check(MakeSole(engine, solesOf(t, engine, "s", 2)))
	check(ApplyAndAmend(engine, 1, raise))
	engine = engine.Crash(0)
	state, _, err := Load(engine, 1)
	check(err)
	r := store.NewReader(engine, 1)
	job := &storagev1.Job{}
	value, _ := r.Get(keys.Job("t", "a"))
	check(job.UnmarshalVT(value))
	if meta := rows.ReadMeta(r); state.Applied() != state.LogEnd() || job.Incarnation != 1 || meta.Incarnation != 5000 || meta.Fencing != 5000 {
		t.Errorf("applied %d of %d entries, the job is %v, and the meta row is %v", state.Applied(), state.LogEnd(), job, meta)
	}
}
