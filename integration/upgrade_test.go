package integration

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// previousBinary is a build that reports one state machine level less than it supports. make upgrade-test uses the real release.
var previousBinary = testserver.BinaryVariant("-X " + module + "/node/internal/membership.playsPreviousRelease=true")

// levels are the lowest levels of the state machine on each node, as the metrics tell.
func (f *fleet) levels() string {
	f.t.Helper()
	var seen []string
	for _, s := range f.nodes {
		_, metrics := s.get("/metrics")
		for line := range strings.Lines(metrics) {
			if value, ok := strings.CutPrefix(strings.TrimSpace(line), "carillon_level "); ok {
				seen = append(seen, value)
			}
		}
	}
	slices.Sort(seen)
	return strings.Join(slices.Compact(seen), " ")
}

// Nodes are brought to the next version one after the other, under load. For as long as one is left behind, and for a moment
// longer, all work as before and any can go back; then all use what is new, and the old version is refused.
func TestARollingUpgrade(t *testing.T) {
	parallel(t)
	previous, next := previousBinary(t), binary(t)
	const grace = time.Second
	f := newFleet(t, 3, "--shards", "2", "--raise-level-after", grace.String())
	for _, s := range f.nodes {
		s.binary = previous
		s.launch()
	}
	f.awaitReady()
	current, higher := fmt.Sprint(bound.MaxLevel-1), fmt.Sprint(bound.MaxLevel)
	await(t, "the new cluster is at level "+current, func() bool { return f.levels() == current })
	d := f.drill(4)
	upgrade := func(s *server, to string) {
		if code := s.stop(); code != 0 {
			t.Fatalf("exit code %d\n%s", code, s.log)
		}
		s.binary = to
		s.start()
		d.awaitWhole(s)
	}
	upgrade(f.nodes[0], next)
	upgrade(f.nodes[1], next)
	time.Sleep(3 * grace) // A node would raise the level at its second check.
	if got := f.levels(); got != current {
		t.Errorf("one node is behind, and shards are at levels %s", got)
	}
	upgrade(f.nodes[1], previous) // it goes back
	upgrade(f.nodes[1], next)
	upgrade(f.nodes[2], next)
	await(t, "every shard is at level "+higher, func() bool { return f.levels() == higher })
	d.awaitFiring("three nodes are upgraded one after the other")

	f.newcomer(f.nodes[0]).expectRefusal(previous, "older than the cluster's")
	if n := len(f.nodes[0].status().GetNodes()); n != len(f.nodes) {
		t.Errorf("the cluster has %d nodes, must have %d", n, len(f.nodes))
	}
	d.end()
}

func TestAShardAtAnUnknownLevelStopsTheStart(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	s.stopCleanly()
	damageShard(t, s.dir, 1, func(shard storedShard) {
		shard.editMeta(func(meta *storagev1.Meta) { meta.Level = bound.MaxLevel + 1 })
	})
	s.launch()
	if code, want := s.exitCode(), fmt.Sprint("needs level ", bound.MaxLevel+1); code == 0 || !strings.Contains(s.log.String(), want) {
		t.Errorf("exit code %d, want a failure with %q\n%s", code, want, s.log)
	}
}

// newcomer prepares a node with an empty disk that joins through member.
func (f *fleet) newcomer(member *server) *server {
	name := fmt.Sprint("n", len(f.nodes)+1)
	s := &server{t: f.t, dir: filepath.Join(f.t.TempDir(), name), addr: freeAddr(f.t), http: newHTTPClient()}
	s.args = []string{"--name", name, "--join", member.addr, "--cluster-secret-file", f.secret}
	f.t.Cleanup(s.kill)
	return s
}

// expectRefusal starts s with a binary, or the current one for "", and expects it to fail with a message.
func (s *server) expectRefusal(binary, says string) {
	s.t.Helper()
	s.binary = binary
	s.launch()
	if code := s.exitCode(); code == 0 || !strings.Contains(s.log.String(), says) {
		s.t.Fatalf("it ended with code %d, must say %q\n%s", code, says, s.log)
	}
}
