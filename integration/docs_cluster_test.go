package integration

import (
	"net"
	"strings"
	"testing"
)

func TestTheThreeMachineExampleFormsACluster(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	shown := fences(t, "../docs/operations/cluster.md", "Three machines", 5)
	r.types(shown[0].text)

	// The test listens on loopback, which needs fewer flags than the example. So each command is first validated with its own
	// addresses: a data directory that is a file stops the node after that, before it contacts a peer.
	r.types("touch not-a-directory")
	for _, node := range shown[1:4] {
		cmd := r.shell(r.dir, strings.TrimSpace(node.text)+" --data not-a-directory")
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 1 {
			t.Fatalf("%s\nexits with %d, want 1:\n%s", node.text, cmd.ProcessState.ExitCode(), out)
		}
	}

	var addrs []string
	for _, host := range []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"} {
		addrs = append(addrs, freeAddr(t))
		r.ports = append(r.ports, net.JoinHostPort(host, "7070"), addrs[len(addrs)-1])
	}
	var nodes []*programWorker
	for _, node := range shown[1:4] {
		nodes = append(nodes, r.leaves(r.dir, node.text))
	}
	for i, addr := range addrs {
		if r.addr = addr; r.waitReady() != nil {
			t.Fatalf("n%d is not ready\n%s", i+1, nodes[i].log)
		}
	}
	if out := r.types(shown[4].text); !strings.Contains(out, "n3") || !strings.Contains(out, "hello") {
		t.Errorf("%s\nprints\n%s", shown[4].text, out)
	}
	for _, node := range nodes {
		node.ctrlC()
	}
}
