package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// wantSplitRefused checks that the split of shard 1 is refused for a reason, and leaves no trace.
func (n *splitNode) wantSplitRefused(reason string) {
	n.t.Helper()
	awaitNoError(n.t, func() error { // an election may be the first obstacle
		_, err := n.splits.StartSplit(n.t.Context(), backend.SplitRequest{Shard: 1})
		if err == nil {
			n.t.Fatal("the split has started")
		}
		if errors.As(err, new(*shard.Refused)) && strings.Contains(err.Error(), reason) {
			return nil
		}
		return err
	})
	n.awaitPhase("")
	if meta := rows.ReadMeta(store.NewReader(n.local.Engine, 1)); meta.Split != nil || meta.CancelledHeir != 0 {
		n.t.Errorf("the shard has changed: %v", meta)
	}
}

func TestASplitWithoutDiskSpaceIsRefusedAndChangesNothing(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	cfg.DiskReserveBytes = 1 << 44
	startSplitNodes(t, cfg)[0].wantSplitRefused("node n1 has 0 MiB of disk space above its reserve")
}

func TestASplitWithAStoppedReplicaIsRefusedAndChangesNothing(t *testing.T) {
	testtier.Slow(t)
	nodes := startSplitNodes(t, splitConfigs(t, 3)...)
	awaitNoError(t, func() error {
		_, err := nodes[0].splits.StartSplit(t.Context(), backend.SplitRequest{Shard: 1, DryRun: true})
		return err
	})
	nodes[2].stop()
	nodes[0].wantSplitRefused("node n3 is unreachable")
}

// The CLI lists the shards first and then verifies them by id, which can take long enough for one to split.
func TestASplitShardIsVerifiedThroughItsChildrenButNotRepaired(t *testing.T) {
	n := startVirtualSplitNode(t)
	n.splitCompletely(1)
	reports, err := n.verifier.VerifyShards(t.Context(), []uint32{1, 2})
	var verified []uint32
	for _, r := range reports {
		verified = append(verified, r.Shard)
	}
	if err != nil || !slices.Equal(verified, []uint32{2, 3}) {
		t.Errorf("verified the shards %v; error: %v", verified, err)
	}
	if code, out := n.call("POST", "/v1/cluster/repair/apply", jsonObject{"shard": 1}); !strings.Contains(fmt.Sprint(out), "has been split") {
		t.Errorf("repairing the parent: %d %v", code, out)
	}
}
