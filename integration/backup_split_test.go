package integration

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestASplitWaitsForABackupWhichThenRestores(t *testing.T) {
	parallel(t)
	c := recoveryCLI{server: startServer(t, "", "--shards", "1")}
	c.createLater("job-", 20)
	backups := carillonv1connect.NewBackupServiceClient(testnet.RPCClient(c.http, c.url("")))
	splits := carillonv1connect.NewSplitServiceClient(testnet.RPCClient(c.http, c.url("")))
	export := func() { call(t, backups.ExportShard, &carillonv1.ExportShardRequest{Shard: 1}) }
	export()
	call(t, splits.SplitShard, &carillonv1.SplitShardRequest{Shard: 1})
	c.awaitStatus("the split to wait for the backup", func(status *carillonv1.GetClusterResponse) bool {
		export() // it fails once the shard is sealed
		return strings.Contains(status.GetSplit().GetMessage(), "backup")
	})
	from := c.backUp()
	c.awaitStatus("the split to end", func(*carillonv1.GetClusterResponse) bool {
		return call(t, splits.GetSplit, &carillonv1.GetSplitRequest{}).GetSplit().GetPhase() == carillonv1.SplitPhase_SPLIT_PHASE_DONE
	})
	c.kill()

	c.must("backup", "verify", "--from", from)
	c = startRestored(t, from)
	c.quarantine("release", "--yes")
	c.wantClean(1, 1)
	c.must("cluster", "split", "1") // nothing is left of the split that was running
	c.hasJobs("job-", 20)
}

func TestABackupOfASplitClusterRestoresWithAnyShardCount(t *testing.T) {
	parallel(t)
	old := recoveryCLI{server: startServer(t, "", "--shards", "2")}
	old.createLater("first-", 20)
	old.must("events", "consumers", "create", "behind")
	old.must("cluster", "split", "1")
	old.createLater("second-", 20)
	old.create(&carillonv1.JobSpec{Id: "leased", Queue: "work", Schedule: in(0)})
	lease := old.claimForAnHour("w", "work")
	old.must("events", "consumers", "create", "before-split")
	old.must("cluster", "split", "3") // the logs are now in the shards 5, 2, 4 and 6
	old.must("events", "consumers", "create", "after-split")
	oldIDs := map[string]bool{}
	for _, ev := range old.allEvents(nil) {
		oldIDs[ev.GetId()] = true
	}
	from := old.backUp()
	old.kill()
	old.must("backup", "verify", "--from", from)

	for shards, flags := range map[int][]string{4: nil, 3: {"--shards", "3"}} {
		c := startRestored(t, from, flags...)
		for name, want := range map[string]bool{"behind": true, "before-split": false, "after-split": false} {
			if got := call(t, c.events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: name}).GetConsumer(); got.GetExpired() != want {
				t.Errorf("consumer %s: expired is %t", name, got.GetExpired())
			}
		}
		c.quarantine("release", "--yes")
		if _, err := try(c.workers().CompleteExecution, succeeded(lease, "w", "")); err == nil {
			t.Error("a lease of the old cluster was completed")
		}
		c.hasJobs("first-", 20)
		c.hasJobs("second-", 20)
		c.createLater("third-", 20)
		for _, ev := range c.allEvents(nil) {
			if oldIDs[ev.GetId()] {
				t.Errorf("event id %s is used again", ev.GetId())
			}
		}
		c.wantClean(shards, 1)
		c.kill()
	}
}
