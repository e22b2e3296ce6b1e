package node

import (
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func (n *splitNode) setAutoSplit(patch map[string]any) {
	n.t.Helper()
	n.succeed("PATCH", "/v1/cluster/auto-split", patch)
}

// exceedMaxJobs makes one split due.
func (n *splitNode) exceedMaxJobs() {
	for batch := range 11 {
		var items []any
		for i := range 100 {
			items = append(items, map[string]any{"job": map[string]any{"id": fmt.Sprint(batch, "-", i), "schedule": map[string]any{"delay": "3600s"}}})
		}
		n.succeed("POST", "/v1/jobs:batchCreate", map[string]any{"items": items})
	}
	n.setAutoSplit(map[string]any{"maxJobs": 1000})
}

func (n *splitNode) awaitWaiting(reason string) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		if auto := n.splits.LastAutoSplit(); auto == nil || !strings.Contains(auto.Waiting, reason) {
			return fmt.Errorf("automatic splits are %+v, want them to wait for %q", auto, reason)
		}
		return nil
	})
}

func TestARunningAutomaticSplitYieldsToACancellationAndToANewKeyLimit(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	cfg.InMemory, cfg.DataDir, cfg.AutoSplit = true, "", true
	n := startSplitNodes(t, cfg)[0]
	noError(t, split.NewHold(n.plane).Renew(t.Context()))
	n.exceedMaxJobs()
	n.awaitPhase(backend.SplitVerifying)
	n.succeed("POST", "/v1/cluster/split/cancel", map[string]any{"shard": 1})
	n.awaitWaiting("after a cancelled split")

	noError(t, split.NewHold(n.plane).Renew(t.Context()))
	n.setAutoSplit(map[string]any{"enabled": true})
	n.awaitPhase(backend.SplitVerifying)
	n.must("POST", "/v1/queues", map[string]any{"name": "mail", "keyConcurrency": 1})
	n.awaitPhase(backend.SplitFailed)
	n.endBackup()
	n.awaitWaiting("--loosen-key-limits")
	n.setAutoSplit(map[string]any{"enabled": true, "loosenKeyLimits": true})
	n.awaitShards(6, 7)
}

func TestANodeSplitsByDiskSpaceAfterItsControlPlaneIsRebuilt(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	cfg.AutoSplit = true
	n := startSplitNodes(t, cfg)[0]
	n.setAutoSplit(map[string]any{"maxJobs": 1234})
	payload := make([]byte, 32<<10)
	for i := range 40 {
		_, _ = rand.Read(payload)
		n.succeed("POST", "/v1/jobs", map[string]any{"id": fmt.Sprint("a", i), "payload": payload, "schedule": map[string]any{"delay": "3600s"}})
	}
	n.stop()
	noError(t, os.RemoveAll(n.node.dir.EtcdDir()))

	cfg.AutoSplit = false
	n = startSplitNodes(t, cfg)[0]
	if auto, err := n.splits.AutoSplit(t.Context()); err != nil || !auto.Enabled || auto.MaxJobs != 1234 {
		t.Fatalf("automatic splits are %+v; error: %v", auto, err)
	}
	n.setAutoSplit(map[string]any{"maxBytes": 1 << 20})
	n.awaitShards(2, 3)
	n.wantJobs("a")
}

func TestAnAutomaticSplitWaitsForALostNodeAndRunsAfterARescue(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 3)
	for i := range configs {
		configs[i].AutoSplit = true
	}
	nodes := startSplitNodes(t, configs...)
	nodes[0].awaitShards(1)
	nodes[2].stop()
	nodes[0].exceedMaxJobs()
	nodes[0].awaitWaiting("carillon cluster split 1 --dry-run")
	nodes[0].awaitPhase("")
	nodes[0].succeed("GET", "/v1/jobs/10-99", nil)
	nodes[0].stop()
	nodes[1].stop()
	rescueAlone(t, configs[0]).awaitShards(2, 3)
}

func TestSplitsForAFourthNodeWaitForTheDelay(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 4)
	for i := range configs {
		configs[i].AutoSplit, configs[i].Peers = true, configs[i].Peers[:3]
	}
	configs[3].Peers, configs[3].Join = nil, []string{configs[0].Listen}
	n := startSplitNodes(t, configs[:3]...)[0]
	n.setAutoSplit(map[string]any{"newNodeDelay": "7200s"})
	startSplitNodes(t, configs[3])
	n.awaitWaiting("has 4 nodes and will grow to 8 shards from")
	n.awaitPhase("")
	noError(t, split.NewHold(n.plane).Renew(t.Context()))
	n.setAutoSplit(map[string]any{"newNodeDelay": "1s"})
	n.awaitPhase(backend.SplitVerifying)
}
