//go:build unix

package cli

import (
	"os"
	"syscall"
)

// ownGroup puts a child in its own process group, so that Ctrl-C does not stop it before the parent has finished using it.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// terminate asks a child to shut down gracefully.
func terminate(child *os.Process) error { return child.Signal(syscall.SIGTERM) }
