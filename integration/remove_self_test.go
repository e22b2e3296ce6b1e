package integration

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// The commands know only the address of the node that they remove. n5 has no member of the control plane, and n1 has one.
func TestANodeIsDrainedAndRemovedThroughItself(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	witness := f.nodes[1]
	witness.awaitStatus("three voters everywhere", whole)
	f.join(witness)
	f.join(witness)
	audit := carillonv1connect.NewAuditServiceClient(testnet.RPCClient(witness.http, witness.url("")))
	for _, leaving := range []*server{f.nodes[4], f.nodes[0]} {
		name := f.name(leaving)
		leaving.mustOperate("it may be removed", "drain", name)
		leaving.mustOperate("no shard has a replica on it", "remove-node", name)
		code := leaving.exitCode()
		if code == 0 {
			t.Errorf("the removed node %s ended with code 0\n%s", name, leaving.log)
		}
		outcome := ""
		for _, r := range call(t, audit.ListAuditRecords, &carillonv1.ListAuditRecordsRequest{Target: "node/" + name}).GetRecords() {
			if r.GetAction() == "RemoveNode" {
				outcome = r.GetOutcome()
			}
		}
		if outcome != "ok" {
			t.Errorf("the removal of %s has the outcome %q in the audit log", name, outcome)
		}
	}
	await(t, "n4 has taken over the vote of n1", f.nodes[3].votes)
	witness.awaitStatus("three nodes are left", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 3 && whole(c)
	})
}
