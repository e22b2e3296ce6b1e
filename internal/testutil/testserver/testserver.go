// Package testserver ties the processes of package launch to a test. They are killed when the test ends, and their output is logged if it
// has failed. A package that calls Serve or ServeCluster needs the TestMain that binary.go describes. Parallel tests may call it.
package testserver

import (
	"net/http"
	"os/exec"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

const startTimeout = 3 * time.Minute

// Addr reserves a loopback address, which a server can keep across restarts.
func Addr(t testing.TB) string {
	t.Helper()
	addr, err := launch.FreeAddr()
	check(t, err)
	return addr
}

// Serve starts a single node with additional flags, and waits until it is ready.
func Serve(t testing.TB, args ...string) *launch.Server {
	t.Helper()
	s := &launch.Server{Binary: Binary(t), Dir: t.TempDir(), Addr: Addr(t), Args: args}
	Run(t, s)
	return s
}

// ServeCluster starts the nodes n1, n2 and so on with additional flags, and waits until they are ready.
func ServeCluster(t testing.TB, n int, args ...string) []*launch.Server {
	t.Helper()
	c, err := launch.NewCluster(Binary(t), t.TempDir(), n, args...)
	check(t, err)
	Run(t, c.Nodes...)
	return c.Nodes
}

// Run starts or restarts servers without TLS, and waits until they are ready.
func Run(t testing.TB, servers ...*launch.Server) {
	t.Helper()
	for _, s := range servers {
		check(t, s.Start(launch.KillWithParent))
		cleanUp(t, s.Process)
	}
	for _, s := range servers {
		check(t, s.AwaitReady(t.Context(), startTimeout, http.DefaultClient, "http"))
	}
}

// Start starts any program, such as a worker or a proxy.
func Start(t testing.TB, cmd *exec.Cmd) *launch.Process {
	t.Helper()
	launch.KillWithParent(cmd)
	p, err := launch.Start(cmd)
	check(t, err)
	cleanUp(t, p)
	return p
}

func cleanUp(t testing.TB, p *launch.Process) {
	t.Cleanup(func() {
		_ = p.Kill() // it may have exited
		if t.Failed() {
			t.Logf("%s:\n%s", p.Cmd, p.Log.Tail(64<<10))
		}
	})
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
