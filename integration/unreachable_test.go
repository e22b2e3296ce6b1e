package integration

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// clusterCommand runs a subcommand of "carillon cluster" and returns all of its output and its exit code.
func (s *server) clusterCommand(name string) (string, int) {
	s.t.Helper()
	cmd := exec.Command(binary(s.t), "cluster", name, "--addr", s.addr)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		s.t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func TestStatusAndVerifyNameUnreachableNodes(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	asked := f.nodes[2]
	asked.awaitStatus("three voters everywhere", whole)
	wantUnreachable := func(names ...string) {
		t.Helper()
		status, _ := asked.clusterCommand("status")
		verify, code := asked.clusterCommand("verify")
		if !regexp.MustCompile(`(?m)^n3 +up `).MatchString(status) {
			t.Errorf("n3 is not shown as up:\n%s", status)
		}
		if !strings.Contains(status, fmt.Sprintf("among the reachable nodes (%d unreachable)", len(names))) {
			t.Errorf("the control plane's line does not say that its count is partial:\n%s", status)
		}
		for _, name := range names {
			if !regexp.MustCompile(`(?m)^` + name + ` +unreachable `).MatchString(status) {
				t.Errorf("%s is not shown as unreachable:\n%s", name, status)
			}
			if strings.Count(verify, "the replica on "+name+" was not verified: the node is unreachable") != 4 {
				t.Errorf("%s is not named for each shard:\n%s", name, verify)
			}
		}
		for _, node := range asked.status().GetNodes() {
			if node.GetUnreachable() != slices.Contains(names, node.GetName()) || node.GetState() != carillonv1.StoreState_STORE_STATE_UP {
				t.Errorf("the API reports %v", node)
			}
		}
		if code != 1 {
			t.Errorf("exit code %d:\n%s", code, verify)
		}
	}

	if err := f.nodes[0].Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	asked.awaitStatus("the others lead all shards", func(c *carillonv1.GetClusterResponse) bool {
		return c.GetNodes()[1].GetShardsLed()+c.GetNodes()[2].GetShardsLed() == 4
	})
	wantUnreachable("n1")

	f.nodes[1].kill()
	wantUnreachable("n1", "n2")
}
