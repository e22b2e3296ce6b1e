//go:build !unix

package cli

import (
	"os"
	"syscall"
)

func ownGroup() *syscall.SysProcAttr { return nil }

// terminate kills a child, because this platform cannot send it SIGTERM. A killed server loses nothing that it acknowledged.
func terminate(child *os.Process) error { return child.Kill() }
