//go:build unix && !linux

package command

import (
	"os/exec"
	"syscall"
)

// ownGroup puts the program in its own process group, so that it can be signalled
// together with its children.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// reaped stores the result of waiting for a program.
type reaped struct{ err error }

// awaitExit blocks until the program has exited.
func (r *reaped) awaitExit(cmd *exec.Cmd) { r.err = cmd.Wait() }

func (r *reaped) wait(*exec.Cmd) error { return r.err }

// groupLives reports whether any process remains in the group of a program that has
// been reaped.
func groupLives(cmd *exec.Cmd) bool { return syscall.Kill(-cmd.Process.Pid, 0) == nil }
