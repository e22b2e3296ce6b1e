package membership

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/store"
)

const planHistory = 77

var errStopped = errors.New("stopped")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stoppingPlane fails once, at the point that stopAt names.
type stoppingPlane struct {
	*control.MemoryPlane
	stopAt string
}

func (p *stoppingPlane) reach(point string, err error) error {
	if err != nil || point != p.stopAt {
		return err
	}
	p.stopAt = ""
	return errStopped
}

func (p *stoppingPlane) PutRecordAndShards(ctx context.Context, r control.Record, shards []control.Shard) error {
	return p.reach("registered", p.MemoryPlane.PutRecordAndShards(ctx, r, shards))
}

func (p *stoppingPlane) ListRecords(ctx context.Context, prefix string) ([]control.Record, error) {
	records, err := p.MemoryPlane.ListRecords(ctx, prefix)
	return records, p.reach("amended", err)
}

func (p *stoppingPlane) PutRecord(ctx context.Context, r control.Record) (int64, error) {
	revision, err := p.MemoryPlane.PutRecord(ctx, r)
	return revision, p.reach("capped", err)
}

// restoredMember returns node n2, which brings shard 1 into a cluster that awaits it.
func restoredMember(t *testing.T, plane *stoppingPlane) *Member {
	dir, err := datadir.Open(t.TempDir(), "n2")
	must(t, err)
	t.Cleanup(func() { must(t, dir.Close()) })
	logger := slog.New(slog.DiscardHandler)
	engine, err := store.OpenPebble(dir.PebbleDir(), store.Options{Logger: logger})
	must(t, err)
	t.Cleanup(func() { must(t, engine.Close()) })
	unregistered := hosted.Unregistered{Origin: "plan", Node: "n2", FirstNode: "n1"}
	must(t, replica.Bootstrap(engine, []replica.Seed{{Shard: 1, ID: 1, Voters: []uint64{1}}}))
	must(t, hosted.SaveUnregistered(engine, unregistered))
	must(t, plane.Bootstrap(t.Context(), control.Seed{ClusterID: dir.Ident().ClusterID, Shards: 1, Stores: []string{"first"}}))
	must(t, control.AwaitShards(t.Context(), plane.MemoryPlane, control.Registry{
		Origin: "plan", History: planHistory, Holders: []control.Holder{{Node: "n2", Shards: []uint32{1}}},
	}))
	return &Member{
		cfg: Config{Name: "n2", Join: []string{"n1:7400"}, Unregistered: unregistered}, guard: &DiskGuard{}, dir: dir, plane: plane, logger: logger,
		deps: Deps{Local: &hosted.Shards{Engine: engine, Map: shard.NewLiveMap(shard.EvenMap(1, 1))}},
	}
}

func TestRegistrationIsCompletedAfterAStopBetweenItsSteps(t *testing.T) {
	cursor := func(offset uint64) string {
		return eventlog.End("cluster", []*storagev1.Meta{{EventOffset: offset, History: planHistory}}).String()
	}
	for _, point := range []string{"registered", "amended", "capped"} {
		t.Run(point, func(t *testing.T) {
			plane := &stoppingPlane{control.NewMemory().Plane(), point}
			m, records := restoredMember(t, plane), consumers.Store{Records: plane.MemoryPlane}
			_, err := records.PutConsumer(t.Context(), &carillonv1.EventConsumer{Name: "billing", Cursor: cursor(9)})
			must(t, err)
			engine := m.deps.Local.Engine
			for _, want := range []error{errStopped, nil} {
				must(t, m.register(t.Context()))
				if err := m.registerShards(t.Context()); !errors.Is(err, want) {
					t.Fatalf("the registration returns %v, want %v", err, want)
				}
				m.cfg.Unregistered, err = hosted.LoadUnregistered(engine) // as the next start does
				if err != nil || m.cfg.Unregistered.Exists() != (want != nil) {
					t.Fatalf("after %v, the store has %+v, %v", want, m.cfg.Unregistered, err)
				}
			}
			if meta := rows.ReadMeta(store.NewReader(engine, 1)); meta.History != planHistory || meta.Fencing <= planHistory {
				t.Errorf("the shard has not adopted the history: %v", meta)
			}
			if got, err := records.Consumer(t.Context(), "billing"); err != nil || got.Cursor != cursor(0) {
				t.Errorf("the consumer is %v, %v", got, err)
			}
		})
	}
}

func TestAnEmptyStoreCannotDisplaceTheOnlyReplica(t *testing.T) {
	ctx, plane := t.Context(), &stoppingPlane{MemoryPlane: control.NewMemory().Plane()}
	m, empty := restoredMember(t, plane), control.Holding{Node: "n2", Store: "empty"}
	must(t, m.register(ctx))
	must(t, m.registerShards(ctx))
	own := m.dir.Ident().StoreUUID
	must(t, m.checkHolding(ctx, control.Holding{Node: "n2", Store: own}))
	must(t, m.checkHolding(ctx, control.Holding{Node: "n4", Store: "empty"}))
	if err := m.checkHolding(ctx, empty); !errors.Is(err, control.ErrNotAwaited) {
		t.Errorf("before the shard is copied, the check returns %v", err)
	}
	voters := []control.Replica{{RID: 1, Store: own}, {RID: 2, Store: "b"}, {RID: 3, Store: "c"}}
	_, err := plane.PublishShards(ctx, []control.Actual{{Shard: 1, Epoch: 1, Gen: 1, Voters: voters}})
	must(t, err)
	must(t, m.checkHolding(ctx, empty))
}
