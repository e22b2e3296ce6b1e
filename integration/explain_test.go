package integration

import (
	"fmt"
	"slices"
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
			await(t, fmt.Sprintf("node %d to say %q", i+1, want), func() bool { // a slow answer is incomplete
				out := s.cli("jobs", "explain", "second")
				return !slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(out, text) })
			})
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
