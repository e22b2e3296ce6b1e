//go:build netns

package integration

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// inRouterNamespace is inOwnNamespaces for a user and a network namespace.
func inRouterNamespace(t *testing.T) bool {
	requireProgram(t, "nsenter")
	requireProgram(t, "ip")
	return inOwnNamespaces(t, "--user", "--map-root-user", "--net")
}

// router gives each node of a fleet a network namespace, and forwards their packets in the test's namespace. The test and its workers
// always reach every node.
type router struct {
	t *testing.T
	// undo has the commands that heal the current cuts.
	undo []string
}

func newRoutedFleet(t *testing.T, size int) (*fleet, *router) {
	r := &router{t: t}
	r.shell("ip link set lo up; echo 1 >/proc/sys/net/ipv4/ip_forward")
	f := newFleet(t, size)
	var peers []string
	for i, s := range f.nodes {
		s.addr = fmt.Sprintf("10.0.%d.2:7171", i+1)
		s.prelude = fmt.Sprintf(`set -- nsenter --net --target %d "$@"`, r.addNamespace(i+1))
		peers = append(peers, f.name(s)+"="+s.addr)
	}
	for _, s := range f.nodes {
		s.args = []string{"--name", f.name(s), "--peers", strings.Join(peers, ","), "--cluster-secret-file", f.secret, "--shards", "6", "--insecure"}
	}
	f.start()
	return f, r
}

// addNamespace connects a new namespace as 10.0.n.2, and returns the process that keeps it open.
func (r *router) addNamespace(n int) (pid int) {
	holder := exec.CommandContext(r.t.Context(), "sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if err := holder.Start(); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = holder.Wait() })
	r.shell(fmt.Sprintf(`
		ip link add name node%[1]d type veth peer name eth0 netns %[2]d
		ip address add 10.0.%[1]d.1/24 dev node%[1]d; ip link set node%[1]d up
		nsenter --net --target %[2]d sh -ec '
			ip link set lo up; ip address add 10.0.%[1]d.2/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.%[1]d.1'`,
		n, holder.Process.Pid))
	return holder.Process.Pid
}

func (r *router) shell(script string) {
	r.t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// drop silently discards the packets from one node to another.
func (r *router) drop(from, to *server) {
	source, _, _ := net.SplitHostPort(from.addr)
	destination, _, _ := net.SplitHostPort(to.addr)
	rule := fmt.Sprintf("from %s to %s blackhole", source, destination)
	r.shell("ip rule add " + rule)
	r.undo = append(r.undo, "ip rule del "+rule)
}

// cut drops both directions between a node and each of the others.
func (r *router) cut(s *server, others ...*server) {
	for _, other := range others {
		r.drop(s, other)
		r.drop(other, s)
	}
}

func (r *router) heal() {
	r.shell(strings.Join(r.undo, "\n"))
	r.undo = nil
}
