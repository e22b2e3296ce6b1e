//go:build !unix

package child

import (
	"os"
	"syscall"
)

// OwnGroup does nothing, because this platform has no process groups.
func OwnGroup() *syscall.SysProcAttr { return nil }

// Terminate kills a child, because this platform cannot send it SIGTERM. A killed server loses nothing that it acknowledged.
func Terminate(child *os.Process) error { return child.Kill() }
