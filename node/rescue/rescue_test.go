package rescue_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/rescue"
	"github.com/carillon-scheduler/carillon/node/testnode"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// lastOfThree is the data directory of n3, which has two shards with the stores of n1 and n2, as a start that was never done.
// change is called with the control plane and the rows.
func lastOfThree(t *testing.T, change func(ident datadir.Ident, plane control.Plane, engine store.Engine)) (path string) {
	t.Helper()
	path = t.TempDir()
	d, err := datadir.Open(path, "n3")
	ok(t, err)
	ident, quiet := d.Ident(), slog.New(slog.DiscardHandler)
	server, err := etcdplane.StartServer(t.Context(), etcdplane.ServerConfig{
		Dir: d.EtcdDir(), Name: control.MemberName("n3", ident.StoreUUID), Token: ident.ClusterID, Logger: quiet,
	})
	ok(t, err)
	plane, err := etcdplane.NewEtcd(etcdplane.EtcdConfig{Server: server, Logger: quiet})
	ok(t, err)
	stores := []string{"a", "b", ident.StoreUUID}
	for i, uuid := range stores {
		_, err := plane.Register(t.Context(), control.Store{
			ClusterID: ident.ClusterID, UUID: uuid, Name: fmt.Sprint("n", i+1), Addr: "127.0.0.1:1", Boots: 1, BootID: ident.BootID,
			Level: bound.MaxLevel,
		})
		ok(t, err)
	}
	ok(t, plane.Bootstrap(t.Context(), control.Seed{ClusterID: ident.ClusterID, Shards: 2, Stores: stores}))
	m, err := plane.Map(t.Context())
	ok(t, err)
	engine, err := store.OpenPebble(d.PebbleDir(), store.Options{Logger: quiet, OnFatal: func(err error) { panic(err) }})
	ok(t, err)
	createReplicas(t, engine, m, ident.StoreUUID)
	ok(t, d.MarkFormed())
	if change != nil {
		change(ident, plane, engine)
	}
	server.Close()
	ok(t, errors.Join(engine.Close(), d.Close()))
	return path
}

func openRescue(t *testing.T, path string) *rescue.Rescue {
	t.Helper()
	r, err := rescue.Open(t.Context(), path, "", slog.New(slog.DiscardHandler), nil)
	ok(t, err)
	return r
}

// Wherever a rescue is interrupted, the node does not start, and the rescue that follows comes to the same: a cluster of its own.
func TestARescueIsFinishedFromWhereItWasInterrupted(t *testing.T) {
	testtier.Slow(t)
	for name, interrupted := range map[string]func(t *testing.T, r *rescue.Rescue){
		"before it began": nil,
		"when it began":   func(t *testing.T, r *rescue.Rescue) { ok(t, r.Dir().BeginRescue()) },
		"before the shards": func(t *testing.T, r *rescue.Rescue) {
			ok(t, r.Dir().BeginRescue())
			_, err := r.RescueControl(t.Context())
			ok(t, err)
		},
		"before its end": func(t *testing.T, r *rescue.Rescue) {
			ok(t, r.Run(t.Context(), false))
			ok(t, r.Dir().BeginRescue())
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := lastOfThree(t, nil)
			r := openRescue(t, path)
			if r.Found.Begun || r.Found.Refused != "" || len(r.Found.Others) != 2 || r.Found.Others[1].Node != "n2" ||
				len(r.Found.Shards) != 2 || len(r.Found.Shards[1].Voters) != 3 || r.Found.Shards[1].Applied == 0 {
				t.Errorf("%+v", r.Found)
			}
			if interrupted != nil {
				interrupted(t, r)
			}
			ok(t, r.Close())
			if interrupted != nil {
				_, err := datadir.Open(path, "n1")
				if !errors.Is(err, datadir.ErrRescueBegun) || !strings.Contains(err.Error(), "carillon cluster rescue --data "+path) {
					t.Fatalf("opening the directory: %v, want an error that says how to finish the rescue", err)
				}
			}
			r = openRescue(t, path)
			if r.Found.Begun != (interrupted != nil) || r.Found.Refused != "" {
				t.Errorf("%+v", r.Found)
			}
			ok(t, r.Run(t.Context(), false))
			ok(t, r.Close())
			wantRescued(t, path)
		})
	}
}

// wantRescued checks that a directory needs no further rescue, and that a node starts on it.
func wantRescued(t *testing.T, path string) {
	t.Helper()
	r := openRescue(t, path)
	if err := r.Run(t.Context(), false); !errors.Is(err, nodeerr.ErrNoRescue) || !strings.Contains(r.Found.Refused, "cluster of its own") {
		t.Errorf("%v: %+v", err, r.Found)
	}
	for i, state := range r.Replicas() {
		shard := r.Remains().View.Wanted[i]
		conf := state.Conf()
		if len(shard.Replicas) != 1 || shard.Replicas[0] != (control.Replica{RID: state.ID, Store: r.Found.Store}) ||
			shard.NextRID <= state.ID || shard.Gen < 2 || state.Gen() != shard.Gen || len(conf.Voters) != 1 || conf.Voters[0] != state.ID {
			t.Errorf("%+v is wanted as %+v", conf, shard)
		}
	}
	ok(t, r.Close())
	wantAcceptsJobs(t, path)
}

// wantAcceptsJobs runs node n3 on a directory, creates a job, and stops the node.
func wantAcceptsJobs(t *testing.T, path string) {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.Name, cfg.DataDir, cfg.Listen, cfg.Shards = "n3", path, "127.0.0.1:0", 4
	cfg.CacheBytes, cfg.MemTableBytes = 8<<20, 4<<20
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	n := testnode.Start(t, func(ctx context.Context, ready func(*node.Running)) error {
		cfg.Ready = ready
		return node.Run(ctx, cfg)
	})
	defer n.Stop()
	job := strings.NewReader(`{"id": "a", "schedule": {"delay": "3600s"}}`)
	res, err := http.Post("http://"+n.AwaitReady().Address+"/v1/jobs", "application/json", job)
	ok(t, err)
	ok(t, res.Body.Close())
	if res.StatusCode != http.StatusOK {
		t.Errorf("creating a job: %s", res.Status)
	}
}

// createReplicas writes a store's initial replicas and the slot map, as forming a cluster does.
func createReplicas(t *testing.T, engine store.Engine, m *control.Map, uuid string) {
	t.Helper()
	var seeds []replica.Seed
	for _, shard := range m.Shards {
		seed := replica.Seed{Shard: shard.ID}
		for _, r := range shard.Replicas {
			seed.Voters = append(seed.Voters, r.RID)
			if r.Store == uuid {
				seed.ID = r.RID
			}
		}
		seeds = append(seeds, seed)
	}
	ok(t, replica.Bootstrap(engine, seeds))
	slots, err := m.ShardMap()
	ok(t, err)
	ok(t, hosted.SaveMap(engine, slots))
}

// What cannot be rescued is refused for a reason, and nothing is changed.
func TestWhatIsNotRescued(t *testing.T) {
	for says, change := range map[string]func(datadir.Ident, control.Plane, store.Engine){
		"it has no usable replica of shards 2": func(_ datadir.Ident, _ control.Plane, engine store.Engine) { loseShard(t, engine) },
		"its store was declared gone": func(ident datadir.Ident, plane control.Plane, _ store.Engine) {
			ok(t, plane.SetStoreState(t.Context(), nil, ident.StoreUUID, control.StoreGone))
		},
		"clock is behind the fencing numbers": func(_ datadir.Ident, _ control.Plane, engine store.Engine) {
			row, err := (&storagev1.Meta{Level: 1, Fencing: uint64(time.Now().Add(time.Hour).UnixMicro())}).MarshalVT()
			ok(t, err)
			b := engine.NewBatch()
			b.Set(store.AppendKey(nil, 1, keys.Meta()), row)
			_, err = engine.Commit(b, false)
			ok(t, err)
		},
		"it has no shards": func(_ datadir.Ident, _ control.Plane, engine store.Engine) {
			b := engine.NewBatch()
			b.Delete(store.AppendKey(nil, 0, []byte{'M'})) // the slot map
			_, err := engine.Commit(b, false)
			ok(t, err)
		},
	} {
		path := lastOfThree(t, change)
		wantRefused(t, path, says)
		if says == "it has no shards" {
			continue
		}
		ok(t, os.RemoveAll(filepath.Join(path, "etcd")))
		wantRefused(t, path, "it has no member of the control plane")
	}
}

// loseShard leaves a learner of shard 2 that was never filled.
func loseShard(t *testing.T, engine store.Engine) {
	t.Helper()
	b := engine.NewBatch()
	b.DeleteRange(store.Span(2))
	_, err := engine.Commit(b, false)
	ok(t, err)
	ok(t, replica.CreateLearner(engine, 2, 4, 2))
}

// A shard of which nothing is left begins anew if that is accepted, above the numbers that any shard has given.
func TestALostShardIsRecreatedEmpty(t *testing.T) {
	path := lastOfThree(t, func(_ datadir.Ident, _ control.Plane, engine store.Engine) {
		loseShard(t, engine)
		row, err := (&storagev1.Meta{Level: 1, Fencing: 70, Incarnation: 80}).MarshalVT()
		ok(t, err)
		b := engine.NewBatch()
		b.Set(store.AppendKey(nil, 1, keys.Meta()), row)
		_, err = engine.Commit(b, false)
		ok(t, err)
	})
	r := openRescue(t, path)
	if r.Found.Shards[0].Lost != "" || !strings.Contains(r.Found.Shards[1].Lost, "never filled") {
		t.Errorf("%+v", r.Found)
	}
	before := uint64(time.Now().UnixMicro())
	ok(t, r.Run(t.Context(), true))
	for _, shard := range []uint32{1, 2} {
		meta := rows.ReadMeta(store.NewReader(r.Engine(), shard))
		if meta.GetFencing() < before || meta.GetIncarnation() < before || meta.GetHistory() < before {
			t.Errorf("shard %d continues from %v, want numbers above %d", shard, meta, before)
		}
	}
	ok(t, r.Close())
	wantRescued(t, path)
}

func wantRefused(t *testing.T, path, says string) {
	t.Helper()
	before, err := os.ReadFile(filepath.Join(path, "ident"))
	ok(t, err)
	r := openRescue(t, path)
	if err := r.Run(t.Context(), false); !errors.Is(err, nodeerr.ErrNoRescue) || !strings.Contains(err.Error(), says) {
		t.Errorf("error is %v, must say %q", err, says)
	}
	if r.Dir().RescueBegun() {
		t.Errorf("%s: it has begun", says)
	}
	ok(t, r.Close())
	if after, err := os.ReadFile(filepath.Join(path, "ident")); err != nil || string(after) != string(before) {
		t.Errorf("%s: the identity is %s, was %s (%v)", says, after, before, err)
	}
}

// A directory that is in use, or that no node has run on, is left as it is.
func TestWhereNothingIsRescued(t *testing.T) {
	path := t.TempDir()
	_, err := rescue.Open(t.Context(), path, "", slog.New(slog.DiscardHandler), nil)
	if err == nil || !strings.Contains(err.Error(), "no node has run on it") {
		t.Errorf("an empty directory: %v", err)
	}
	if files, err := os.ReadDir(path); err != nil || len(files) > 0 {
		t.Errorf("it has left %v, %v", files, err)
	}
	d, err := datadir.Open(path, "n1")
	ok(t, err)
	t.Cleanup(func() { ok(t, d.Close()) })
	if _, err := rescue.Open(t.Context(), path, "", slog.New(slog.DiscardHandler), nil); !errors.Is(err, nodeerr.ErrDataDirInUse) {
		t.Errorf("a directory in use: %v", err)
	}
}
