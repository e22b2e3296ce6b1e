package integration

import (
	"net/http"
	"os"
	"slices"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const anyShardProbe = "/readyz?shards=any"

func (s *server) awaitProbe(path string, want int) {
	s.t.Helper()
	code, body := 0, ""
	if !poll(func() bool { code, body = s.get(path); return code == want }) {
		s.t.Fatalf("%s returns %d %s, want %d\n%s", path, code, body, want, s.log)
	}
}

func TestAnotherNodeMayStopOnceAWipedNodeIsReady(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "10") // more than the controller changes at once
	wiped := f.nodes[2]
	wiped.stopCleanly()
	if err := os.RemoveAll(wiped.dir); err != nil {
		t.Fatal(err)
	}
	wiped.launch()
	await(t, "either probe succeeds", func() bool {
		all, _ := wiped.get("/readyz")
		some, _ := wiped.get(anyShardProbe)
		return all == http.StatusOK || some == http.StatusOK
	})
	f.nodes[1].kill()
	await(t, "every shard and the control plane have a majority", func() bool {
		_, shardsErr := try(wiped.jobs().ListJobs, &carillonv1.ListJobsRequest{})
		_, controlErr := try(wiped.cluster().UndrainNode, &carillonv1.UndrainNodeRequest{Node: "n1"})
		return shardsErr == nil && controlErr == nil
	})
}

func TestANodeStaysInServiceWhileItReachesAnyShard(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	fourth := f.join(f.nodes[0])
	// Each node then lacks one shard, so the loss of two nodes stops two of the four.
	fourth.awaitStatus("three replicas on each node", func(c *carillonv1.GetClusterResponse) bool {
		return whole(c) && !slices.ContainsFunc(c.GetNodes(), func(n *carillonv1.Node) bool {
			return !slices.ContainsFunc(c.GetShards(), func(s *carillonv1.Shard) bool { return !slices.Contains(s.GetReplicas(), n.GetName()) })
		})
	})
	fourth.stopCleanly()
	f.nodes[2].stopCleanly()
	survivor := f.nodes[0]
	survivor.awaitReason("2 of 4 shards have no established leader")
	survivor.awaitProbe(anyShardProbe, http.StatusOK)

	survivor.kill()
	f.nodes[1].awaitProbe(anyShardProbe, http.StatusServiceUnavailable)
	survivor.launch()
	survivor.awaitProbe(anyShardProbe, http.StatusOK)
}
