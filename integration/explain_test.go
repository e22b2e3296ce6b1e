package integration

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestEveryNodeExplainsAJobAlikeAndTheLastOneReportsNoLeader(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	wantOnEveryNode := func(nodes []*server, want ...string) {
		t.Helper()
		for i, s := range nodes {
			out := s.cli("jobs", "explain", "second")
			for _, text := range want {
				if !strings.Contains(out, text) {
					t.Errorf("node %d does not say %q:\n%s", i+1, text, out)
				}
			}
		}
	}
	f.nodes[0].cli("queues", "create", "mail", "--concurrency", "1", "--rate", "1/h")
	f.nodes[0].cli("jobs", "create", "--id", "first", "--queue", "mail")
	claim := &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"mail"}, Lease: durationpb.New(time.Hour), Wait: durationpb.New(20 * time.Second)}
	if leases := call(t, f.nodes[1].workers().Claim, claim).Leases; len(leases) != 1 {
		t.Fatalf("the worker got %v", leases)
	}
	f.nodes[2].cli("jobs", "create", "--id", "second", "--queue", "mail")
	wantOnEveryNode(f.nodes, "queue-rate:", "queue-concurrency:", "workers-busy:")

	f.nodes[1].kill()
	f.nodes[2].kill()
	wantOnEveryNode(f.nodes[:1], "no-leader:", "cluster status")
}
