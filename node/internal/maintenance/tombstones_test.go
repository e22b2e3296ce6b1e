package maintenance

import (
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

type engineViewer struct{ engine store.Engine }

func (v engineViewer) View(_ context.Context, id uint32, _ bool, fn func(rows.Reader) error) error {
	return fn(store.NewReader(v.engine, id))
}

func TestATombstoneStaysUntilEveryShardIsReady(t *testing.T) {
	ctx, plane, engine := t.Context(), control.NewMemory().Plane(), store.OpenMemory()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	set := func(key []byte, row interface{ MarshalVT() ([]byte, error) }) {
		value, err := row.MarshalVT()
		must(value, err)
		b := engine.NewBatch()
		b.Set(store.AppendKey(nil, 1, key), value)
		must(engine.Commit(b, false))
	}
	ts := &Tombstones{Viewer: engineViewer{engine}, Settings: &Settings{
		plane: plane, doAll: func(_ context.Context, cmds []shard.Command) []shard.Outcome { return make([]shard.Outcome, len(cmds)) },
	}}
	expectKept := func(when string, want bool) {
		t.Helper()
		must(nil, ts.collect(ctx, []uint32{1}, 1))
		if _, isKept, err := plane.GetSetting(ctx, control.Queue, "q"); err != nil || isKept != want {
			t.Fatalf("%s: kept is %v; error: %v", when, isKept, err)
		}
	}
	tombstone, live := &storagev1.QueueSettings{Name: "q", Version: 2, Deleted: true}, &storagev1.QueueSettings{Name: "live", Version: 1}
	must(plane.PutSetting(ctx, control.Setting{Queue: &storagev1.QueueSettings{Name: "q"}}, 0))
	must(plane.PutSetting(ctx, control.Setting{Queue: tombstone}, 1))
	set(keys.Queue("q"), tombstone)

	set(keys.Meta(), &storagev1.Meta{Level: bound.BaseLevel, Quarantine: &storagev1.Quarantine{RestoredMs: 1}})
	expectKept("in quarantine", true)
	set(keys.Meta(), &storagev1.Meta{Level: bound.BaseLevel})
	must(plane.PutSetting(ctx, control.Setting{Queue: live}, 0))
	expectKept("while the shard lacks a live setting", true)
	set(keys.Queue("live"), live)
	expectKept("once it has caught up", false)
}
