//go:build netns || disks

package integration

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

const unsharedEnv = "CARILLON_TEST_IS_UNSHARED"

// inOwnNamespaces reports whether the test runs in the namespaces that the flags of unshare(1) name. If not, it runs the test again in
// new ones.
func inOwnNamespaces(t *testing.T, flags ...string) bool {
	if os.Getenv(unsharedEnv) != "" {
		return true
	}
	requireProgram(t, "unshare")
	cmd := exec.Command("unshare", append(flags, os.Args[0], "-test.v", "-test.run", "^"+t.Name()+"$")...)
	cmd.Env = append(os.Environ(), unsharedEnv+"=1", "CARILLON_TEST_BINARY="+binary(t))
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = os.Stdout, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	requireOK(t, cmd.Run())
	return false
}
