package integration

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const ignoredShardCount = "--shards is ignored"

func TestANewNodeHasOneShardAndAutomaticSplits(t *testing.T) {
	parallel(t)
	s := &server{t: t, dir: t.TempDir(), addr: freeAddr(t), http: newHTTPClient(), defaultShards: true}
	t.Cleanup(s.kill)
	s.start()
	s.awaitStatus("one shard and automatic splits", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetShards()) == 1 && c.GetAutoSplit().GetEnabled()
	})
}

func TestANodeWithoutTheShardsFlagReturnsToSixteenShards(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3)
	f.nodes[0].defaultShards = true // as after an upgrade from a release whose default was 16
	f.restartAndWipe(f.nodes[0], 16, false)
}

func TestANodeWithoutTheShardsFlagReturnsAfterSplits(t *testing.T) {
	parallel(t)
	f := startDefaultFleet(t, 3)
	f.splitWhenHealthy(1)
	f.splitWhenHealthy(2)
	f.restartAndWipe(f.nodes[0], 3, true)
}

func TestANodeWithTheShardsFlagReturnsAfterSplits(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "2")
	f.splitWhenHealthy(1)
	f.splitWhenHealthy(2)
	f.restartAndWipe(f.nodes[0], 4, false)
}

func TestOnlyAShardCountThatDoesNotMatchIsLoggedAsIgnored(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "2")
	s.cli("cluster", "split", "1")
	s.stopCleanly()
	for count, want := range map[string]bool{"1": true, "2": false, "3": false} {
		s.setFlag("--shards", count)
		s.start()
		shards := len(s.status().GetShards())
		s.stopCleanly()
		if logged := strings.Contains(s.log.String(), ignoredShardCount); shards != 3 || logged != want {
			t.Errorf("--shards %s: %d shards, want 3; logged as ignored: %t\n%s", count, shards, logged, s.log)
		}
	}
}

// splitWhenHealthy repeats the command until the shard is split, because a cluster refuses while its replicas are still settling.
func (f *fleet) splitWhenHealthy(shard uint32) {
	f.t.Helper()
	var out []byte
	if !poll(func() bool {
		var err error
		out, err = exec.Command(binary(f.t), "cluster", "split", fmt.Sprint(shard), "--addr", f.nodes[0].addr).CombinedOutput()
		return err == nil
	}) {
		f.t.Fatalf("shard %d was not split: %s", shard, out)
	}
}

// restartAndWipe starts a node again with the same flags, first with its data and then without. Both times it must find the cluster
// unchanged, and log nothing about its flags.
func (f *fleet) restartAndWipe(s *server, shards int, autoSplit bool) {
	f.t.Helper()
	const jobs = 20
	isComplete := func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 3 && len(c.GetShards()) == shards && whole(c) && c.GetBacklog().GetJobs() == jobs &&
			c.GetAutoSplit().GetEnabled() == autoSplit
	}
	s.createMany(jobs, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint("job-", i), Schedule: in(time.Hour)}
	})
	s.awaitStatus("every shard has three replicas", isComplete)
	for _, wipe := range []bool{false, true} {
		s.stopCleanly()
		if wipe {
			if err := os.RemoveAll(s.dir); err != nil {
				f.t.Fatal(err)
			}
		}
		s.start()
		s.awaitStatus(fmt.Sprintf("the node has returned (wiped: %t)", wipe), isComplete)
		if strings.Contains(s.log.String(), ignoredShardCount) {
			f.t.Errorf("the node reports an ignored flag (wiped: %t):\n%s", wipe, s.log)
		}
	}
	for i := range jobs {
		s.awaitJob(fmt.Sprint("job-", i))
	}
}
