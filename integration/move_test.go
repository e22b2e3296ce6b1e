package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// moveTo stops all nodes and configures them for other addresses.
func (f *fleet) moveTo(addrs ...string) {
	var peers []string
	for i, s := range f.nodes {
		s.kill()
		s.addr = addrs[i]
		peers = append(peers, fmt.Sprintf("n%d=%s", i+1, s.addr))
	}
	f.peers = strings.Join(peers, ",")
	for _, s := range f.nodes {
		s.setFlag("--peers", f.peers)
	}
}

// The fourth node has no member of the control plane.
func TestClusterReformsWhenAllNodesChangeAddress(t *testing.T) {
	parallel(t)
	f := startFleet(t, 4, "--shards", "2")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.nodes[0].create(&carillonv1.JobSpec{Id: "kept", Schedule: in(0)})
	restart := func(queue string) {
		t.Helper()
		for _, s := range f.nodes {
			s.launch()
		}
		f.awaitReady()
		f.nodes[0].awaitStatus("all nodes are ready at their new addresses", func(c *carillonv1.GetClusterResponse) bool {
			return whole(c) && len(c.GetNodes()) == len(f.nodes) && !slices.ContainsFunc(c.GetNodes(), func(n *carillonv1.Node) bool {
				return !n.GetReady() || n.GetAddress() != f.node(n.GetName()).addr
			})
		})
		for i, s := range f.nodes {
			s.awaitJob("kept")
			call(t, s.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: fmt.Sprint(queue, i)}})
		}
	}

	f.moveTo(freeAddr(t), freeAddr(t), freeAddr(t), freeAddr(t))
	restart("moved-")
	f.moveTo(f.nodes[1].addr, f.nodes[2].addr, f.nodes[3].addr, f.nodes[0].addr)
	restart("rotated-")
	f.nodes[2].complete(succeeded(f.nodes[1].claimOne("w", "default"), "w", ""), succeededState)
}
