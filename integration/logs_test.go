package integration

import (
	"os/exec"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/launch"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestFollowPrintsEachLineOnceWhenAHeartbeatRepeatsAcrossAFailover(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	f.nodes[0].awaitStatus("the shard has three voters", whole)
	api, leader := f.failoverClient(), f.leaderOf(f.nodes[0], 1)
	if _, err := api.CreateJob(t.Context(), &carillonv1.JobSpec{Id: "a", Lease: durationpb.New(time.Hour)}); err != nil {
		t.Fatal(err)
	}
	var leases []*carillonv1.Lease
	await(t, "the job is leased", func() bool {
		leases = call(t, leader.workers().Claim, &carillonv1.ClaimRequest{Queues: []string{"default"}, Worker: "w"}).GetLeases()
		return len(leases) > 0
	})
	id, token := leases[0].ExecutionId, leases[0].LeaseToken
	lines := []*carillonv1.LogLine{{Number: 1, Text: "one"}, {Number: 2, Text: "two"}, {Number: 3, Text: "three"}, {Number: 4, Text: "four"}}
	heartbeat := func(to *server, lines []*carillonv1.LogLine) {
		call(t, to.workers().HeartbeatExecution, &carillonv1.HeartbeatExecutionRequest{Id: id, LeaseToken: token, Logs: lines})
	}
	survivor := f.nodes[0]
	if survivor == leader {
		survivor = f.nodes[1]
	}
	follow := exec.Command(binary(t), "--addr", leader.addr+","+survivor.addr, "executions", "logs", id, "--follow")
	follow.Stderr = &launch.Log{}
	follower := survivor.startProcess(follow)
	heartbeat(leader, lines[:2])
	follower.prints("two")

	leader.kill()
	await(t, "another node leads", func() bool { return f.leaderOf(survivor, 1) != leader })
	heartbeat(survivor, lines[:2])
	heartbeat(survivor, lines[:3])
	call(t, survivor.workers().Complete, &carillonv1.CompleteRequest{Items: []*carillonv1.CompleteItem{{
		ExecutionId: id, LeaseToken: token, Logs: lines[1:], Outcome: &carillonv1.CompleteItem_Succeeded{Succeeded: &carillonv1.Succeeded{}},
	}}})
	if code := follower.ends(); code != 0 || follower.log.String() != "one\ntwo\nthree\nfour\n" {
		t.Errorf("exit %d after %q, and on standard error:\n%s", code, follower.log, follow.Stderr)
	}
}
