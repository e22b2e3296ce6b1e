package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

func TestANodeWithoutAReplicaForwardsAWaitToTheLeader(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 4)
	for i := range configs {
		configs[i].AutoSplit, configs[i].Peers = false, configs[i].Peers[:3]
	}
	configs[3].Peers, configs[3].Join = nil, []string{configs[0].Listen}
	voter := startSplitNodes(t, configs[:3]...)[0]
	outside := startSplitNodes(t, configs[3])[0]
	defer outside.stop() // while the others are still running
	if voter.waits.IsRemote(1) || !outside.waits.IsRemote(1) {
		t.Fatalf("the shard is remote for a voter: %t; for the fourth node: %t", voter.waits.IsRemote(1), outside.waits.IsRemote(1))
	}
	voter.succeed("POST", "/v1/jobs", jsonObject{"id": "a"})
	awaitEvent := func(job string, limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return errors.Join(outside.waits.AwaitChange(ctx, 1, eventlog.Subject{Job: keys.JobRef{Tenant: "default", JobID: job}}, 0), ctx.Err())
	}
	awaitNoError(t, func() error { return awaitEvent("a", time.Minute) })
	err := awaitEvent("other", 200*time.Millisecond)
	if err == nil {
		t.Error("the wait for a job without events has ended")
	}

	finished := make(chan any, 1)
	go func() {
		_, res := outside.callWithin("POST", "/v1/jobs?wait=60s", 2*time.Minute, jsonObject{"id": "a"})
		finished <- res["finished"]
	}()
	voter.heartbeatAndComplete(voter.claimTokens("c", "30s"))
	if got := <-finished; got != true {
		t.Errorf("the create at the fourth node has finished = %v", got)
	}
}
