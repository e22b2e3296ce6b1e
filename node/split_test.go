package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/rescue"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/node/testnode"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// splitJobs is how many jobs a test creates at a time, enough for every shard to get some.
const splitJobs = 20

// splitNode is a running node whose parts a test can reach.
type splitNode struct {
	*running
	*services
	node *Node
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var awaitNoError = testwait.NoError

// splitConfigs returns the configurations of a new cluster with one shard.
func splitConfigs(t *testing.T, nodes int) []Config {
	configs := make([]Config, nodes)
	secret := filepath.Join(t.TempDir(), "secret")
	noError(t, os.WriteFile(secret, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600))
	var peers []Peer
	for i := range configs {
		cfg := DefaultConfig()
		cfg.Name, cfg.DataDir, cfg.Listen, cfg.Shards = fmt.Sprint("n", i+1), t.TempDir(), "127.0.0.1:0", 1
		cfg.CacheBytes, cfg.MemTableBytes, cfg.DiskReserveBytes, cfg.ShutdownTimeout = 8<<20, 4<<20, 0, 6*time.Second
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("node", cfg.Name)
		if nodes > 1 {
			cfg.Listen, cfg.ClusterSecretFile = testserver.Addr(t), secret
			peers = append(peers, Peer{Name: cfg.Name, Addr: cfg.Listen})
		}
		configs[i] = cfg
	}
	for i := range configs {
		configs[i].Peers = peers
	}
	return configs
}

// startSplitNodes returns when all nodes are ready.
func startSplitNodes(t *testing.T, configs ...Config) (nodes []*splitNode) {
	t.Helper()
	var launched []*testnode.Node[*Running]
	for _, cfg := range configs {
		n := new(splitNode)
		nodes = append(nodes, n)
		launched = append(launched, testnode.Start(t, func(ctx context.Context, ready func(*Running)) (err error) {
			cfg.Ready = ready
			if n.node, err = newNode(cfg, newSecretFiles(cfg)); err != nil {
				return err
			}
			if err = n.node.bind(); err == nil {
				err = n.node.run(ctx)
			}
			return errors.Join(err, n.node.close())
		}).StopEarly())
	}
	for i, n := range nodes {
		n.running = &running{t: t, addr: launched[i].AwaitReady().Address, stop: launched[i].Stop}
		n.services = n.node.live.Load()
	}
	return nodes
}

// succeed repeats an idempotent call, which an election on a busy machine may interrupt.
func (n *splitNode) succeed(method, path string, body any) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		code, out := n.call(method, path, body)
		if code == http.StatusOK {
			return nil
		}
		err := fmt.Errorf("%s %s: %d %v", method, path, code, out)
		if code == http.StatusNotFound {
			n.t.Fatal(err)
		}
		return err
	})
}

func (n *splitNode) createJobs(prefix string) {
	n.t.Helper()
	for i := range splitJobs {
		n.succeed("POST", "/v1/jobs", map[string]any{"id": fmt.Sprint(prefix, i), "schedule": map[string]any{"delay": "3600s"}})
	}
}

func (n *splitNode) wantJobs(prefix string) {
	n.t.Helper()
	for i := range splitJobs {
		n.succeed("GET", fmt.Sprint("/v1/jobs/", prefix, i), nil)
	}
}

// begin starts a split as soon as the shard is healthy.
func (n *splitNode) begin(id uint32) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		_, err := n.splits.StartSplit(n.t.Context(), backend.SplitRequest{Shard: id})
		return err
	})
}

func (n *splitNode) awaitPhase(phase backend.SplitPhase) (s backend.Split) {
	n.t.Helper()
	awaitNoError(n.t, func() (err error) {
		if s, err = n.splits.SplitStatus(n.t.Context()); err == nil && s.Phase != phase {
			err = fmt.Errorf("the split is %+v, want %s", s, phase)
		}
		return err
	})
	return s
}

// prepare takes a split as far as a backup allows: all copies are verified, and only the seal remains.
func (n *splitNode) prepare(id uint32) shard.Split {
	n.t.Helper()
	var s backend.Split
	awaitNoError(n.t, func() (err error) {
		if err := split.NewHold(n.plane).Renew(n.t.Context()); err != nil {
			return err
		}
		if s, err = n.splits.StartSplit(n.t.Context(), backend.SplitRequest{Shard: id}); err == nil && !strings.Contains(s.Message, "backup") {
			err = fmt.Errorf("the split is %+v", s)
		}
		return err
	})
	return shard.Split{Parent: id, Heir: s.Heir, Other: s.Other, Pivot: uint16(s.Pivot), Version: s.MapVersion}
}

func (n *splitNode) endBackup() {
	awaitNoError(n.t, func() error { return split.NewHold(n.plane).Release(n.t.Context()) })
}

// seal proposes the seal in the coordinator's place.
func (n *splitNode) seal(s shard.Split) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		res, err := n.gateway.Do(n.t.Context(), s.Parent, &storagev1.Command{SealSplit: &storagev1.SealSplit{Split: split.Message(s)}})
		if !n.local.Map.Current().IsRetired(s.Parent) {
			return fmt.Errorf("the shard is not sealed: %v, %v", res.Refusal, err)
		}
		return nil
	})
}

// awaitShards waits until the node has replicas of exactly these shards, and they pass a verification.
func (n *splitNode) awaitShards(want ...uint32) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		var hosted []uint32
		for _, s := range n.local.Host.Status() {
			hosted = append(hosted, s.Shard)
		}
		if mapped := n.local.Map.Shards(); !slices.Equal(hosted, want) || !slices.Equal(mapped, want) {
			return fmt.Errorf("the node has the replicas %v and the map %v, want %v", hosted, mapped, want)
		}
		reports, err := n.verifier.VerifyShards(n.t.Context(), nil)
		for _, r := range reports {
			if r.Result != backend.VerifyOK {
				err = fmt.Errorf("shard %d: %q", r.Shard, r.Problems)
			}
		}
		return err
	})
}

func (n *splitNode) awaitSplitAlarm(want bool) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		if all := n.alarms.List(); slices.ContainsFunc(all, func(a backend.Alarm) bool { return a.Name == "split-failed" }) != want {
			return fmt.Errorf("the alarms are %v", all)
		}
		return nil
	})
}

func TestASingleNodeSplitsAndResumesAfterARestart(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	n := startSplitNodes(t, cfg)[0]
	n.createJobs("a")
	plan, err := n.splits.StartSplit(t.Context(), backend.SplitRequest{Shard: 1, DryRun: true})
	if err != nil || plan.Phase != backend.SplitPlanned || plan.Pivot != 2048 || plan.LastSlot != 4095 {
		t.Fatalf("the plan is %+v; error: %v", plan, err)
	}
	n.awaitPhase("")
	n.begin(1)
	n.createJobs("b")
	n.awaitPhase(backend.SplitDone)
	n.awaitShards(2, 3)

	n.prepare(3)
	n.stop()
	n = startSplitNodes(t, cfg)[0]
	n.endBackup()
	n.awaitShards(2, 4, 5)
	n.wantJobs("a")
	n.wantJobs("b")
	if again, err := n.splits.StartSplit(t.Context(), backend.SplitRequest{Shard: 1}); err != nil || again.Heir != 2 || again.Phase != backend.SplitDone {
		t.Errorf("repeating the first split returned %+v; error: %v", again, err)
	}
}

func TestASplitNeedsConsentToLoosenKeyLimitsAndCanBeCancelled(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	cfg.InMemory, cfg.DataDir = true, ""
	n := startSplitNodes(t, cfg)[0]
	n.prepare(1)
	for range 2 {
		_, err := n.splits.CancelSplit(t.Context(), 1)
		noError(t, err)
	}
	n.awaitPhase(backend.SplitCancelled)
	n.endBackup()

	n.must("POST", "/v1/queues", map[string]any{"name": "mail", "keyConcurrency": 1})
	_, err := n.splits.StartSplit(t.Context(), backend.SplitRequest{Shard: 1})
	if refused, ok := errors.AsType[*shard.Refused](err); !ok || refused.Refusal.Field != backend.LoosenKeyLimitsField {
		t.Fatalf("got %v", err)
	}
	_, err = n.splits.StartSplit(t.Context(), backend.SplitRequest{Shard: 1, LoosenKeyLimits: true})
	noError(t, err)
	n.awaitShards(4, 5)
}

func TestACorruptCopyFailsTheSplitAndTheParentServes(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	n := startSplitNodes(t, cfg)[0]
	n.createJobs("a")
	s := n.prepare(1)
	b := n.local.Engine.NewBatch()
	b.DeleteRange(store.AppendKey(nil, s.Heir, []byte{keys.KindJob}), store.AppendKey(nil, s.Heir, []byte{keys.KindJob + 1}))
	_, err := n.local.Engine.Commit(b, false)
	noError(t, err)
	n.stop() // the next coordinator verifies again
	n = startSplitNodes(t, cfg)[0]
	n.endBackup()
	if failed := n.awaitPhase(backend.SplitFailed); !strings.Contains(failed.Message, "failed verification") {
		t.Errorf("the reason is %q", failed.Message)
	}
	n.awaitSplitAlarm(true)
	n.wantJobs("a")

	n.begin(1)
	n.awaitShards(4, 5)
	n.awaitSplitAlarm(false)
	n.wantJobs("a")
}

func TestARebuiltControlPlaneKeepsPastSplitsAndCancelsARunningOne(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	n := startSplitNodes(t, cfg)[0]
	n.createJobs("a")
	n.begin(1)
	n.awaitPhase(backend.SplitDone)
	n.prepare(2)
	n.stop()
	noError(t, os.RemoveAll(n.node.dir.EtcdDir()))

	n = startSplitNodes(t, cfg)[0]
	n.awaitPhase(backend.SplitFailed)
	n.begin(2)
	n.awaitShards(3, 6, 7)
	n.wantJobs("a")
}

func TestThreeNodesSplitWhileOneIsDownOrHasLostItsDisk(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 3)
	nodes := startSplitNodes(t, configs...)
	nodes[0].createJobs("a")
	nodes[1].begin(1)
	nodes[2].createJobs("b")
	for _, n := range nodes {
		n.awaitShards(2, 3)
	}

	// The controller misses the seal and the retirement. Another node finishes the split, and the children reach it as snapshots.
	s := nodes[0].prepare(2)
	i := max(0, slices.IndexFunc(nodes, func(n *splitNode) bool { return n.controller.Active() }))
	other := nodes[(i+1)%3]
	nodes[i].stop()
	other.seal(s)
	other.awaitPhase(backend.SplitDone)
	back := startSplitNodes(t, configs[i])[0]
	back.awaitShards(3, 4, 5)

	// The node loses its disk during a split, which gives way to the repair.
	other.prepare(3)
	back.stop()
	configs[i].DataDir = t.TempDir()
	back = startSplitNodes(t, configs[i])[0]
	back.awaitPhase(backend.SplitFailed)
	back.awaitShards(3, 4, 5)
	back.wantJobs("a")
	back.wantJobs("b")
}

// rescueAlone rescues the directory of a stopped node and starts it without peers.
func rescueAlone(t *testing.T, cfg Config) *splitNode {
	t.Helper()
	rescue, err := rescue.Open(t.Context(), cfg.DataDir, "", cfg.Logger, nil)
	noError(t, err)
	noError(t, errors.Join(rescue.Run(t.Context(), false), rescue.Close()))
	cfg.Peers, cfg.ClusterSecretFile, cfg.Listen = nil, "", "127.0.0.1:0"
	return startSplitNodes(t, cfg)[0]
}

func TestARescueCompletesASealedSplitAndCancelsAnyOther(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 3)
	nodes := startSplitNodes(t, configs...)
	nodes[0].createJobs("a")
	s := nodes[0].prepare(1)
	// The first disk knows nothing of the seal, the second only its map, and the third has started the children.
	nodes[0].stop()
	configs[1] = configs[0]
	configs[1].DataDir = filepath.Join(t.TempDir(), "copy")
	noError(t, os.CopyFS(configs[1].DataDir, os.DirFS(configs[0].DataDir)))
	nodes[1].cutOffEtcd()
	nodes[2].cutOffEtcd()
	nodes[2].seal(s)
	nodes[2].wantJobs("a")
	nodes[2].stop()
	nodes[1].stop()
	engine, err := store.OpenPebble(filepath.Join(configs[1].DataDir, "pebble"), nodes[0].node.storeOptions())
	noError(t, err)
	noError(t, errors.Join(hosted.SaveMap(engine, nodes[2].local.Map.Current()), engine.Close()))

	for i, want := range [][]uint32{{1}, {2, 3}, {2, 3}} {
		n := rescueAlone(t, configs[i])
		n.awaitShards(want...)
		n.endBackup()
		n.begin(want[0])
		n.awaitShards(append(want[1:], 4, 5)...)
		n.wantJobs("a")
		n.stop()
	}
}

// cutOffEtcd makes the node's requests to the control plane fail until it restarts.
func (n *splitNode) cutOffEtcd() {
	remote, err := etcdplane.OpenRemote(etcdplane.RemoteConfig{
		Endpoints: []string{"https://" + n.addr}, TLS: n.node.network.TLSFiles(), Logger: slog.New(slog.DiscardHandler),
		Dial: func(context.Context, string) (net.Conn, error) { return nil, errors.New("cut off") },
	})
	noError(n.t, err)
	n.t.Cleanup(func() { n.stop(); remote.Close() })
	n.plane.(*etcdplane.Etcd).UseRemote(remote)
}

// One of the four nodes has no replica, and so depends on gossip for the map.
func TestBothChildrenServeWhileEtcdIsUnavailableAtTheSeal(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 4)
	nodes := startSplitNodes(t, configs...)
	nodes[0].createJobs("before")
	s := nodes[0].prepare(1)
	for _, n := range nodes {
		n.cutOffEtcd()
	}
	nodes[0].seal(s)
	for _, n := range nodes {
		n.createJobs(n.node.cfg.Name)
		n.wantJobs("before")
	}

	var stopping sync.WaitGroup
	for _, n := range nodes {
		stopping.Go(n.stop)
	}
	stopping.Wait()
	n := startSplitNodes(t, configs...)[0]
	n.awaitPhase(backend.SplitDone)
	for _, cfg := range configs {
		n.wantJobs(cfg.Name)
	}
}
