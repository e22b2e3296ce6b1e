package dispatch

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestTheShardsOfANodeDivideWhatATakeoverCounts(t *testing.T) {
	const backlog = minShardDepth + 1
	keys := make([]string, backlog)
	for i := range keys {
		keys[i] = string(fsm.ReadyKey(&storagev1.Execution{
			Tenant: "t", JobId: "a", Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: int64(i + 1),
			Template: &storagev1.Template{Queue: "q"},
		}))
	}
	for led, want := range map[uint32]ShardBacklog{1: {Ready: backlog, Exact: true}, 17: {Ready: minShardDepth}} {
		m := newModel(t, 1)
		m.quiet, m.frozen = true, keys
		m.d.loader.host = frozenRows{m}
		for id := uint32(1); id < led; id++ {
			m.d.Takeover(id, 1)
		}
		m.d.loader.pending.takeovers = nil
		if err := m.d.loader.loadShard(t.Context(), m.sh); err != nil {
			t.Fatal(err)
		}
		if _, shards := m.d.Backlogs(); shards[0] != (ShardBacklog{Ready: censusStep}) {
			t.Errorf("when dispatching begins, the shard reports %+v; want one step of the census", shards[0])
		}
		m.rest()
		if _, shards := m.d.Backlogs(); shards[0] != want {
			t.Errorf("one of %d shards reports %+v, want %+v", led, shards[0], want)
		}
	}
}

// frozenRows is a model that always shows its frozen rows.
type frozenRows struct{ *model }

func (f frozenRows) Rows(uint32) Rows   { return f }
func (f frozenRows) Together(fn func()) { fn() }
