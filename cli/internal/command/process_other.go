//go:build !unix

package command

import (
	"os/exec"
	"syscall"
)

// ownGroup returns nil: without process groups, only the program itself is killed.
func ownGroup() *syscall.SysProcAttr { return nil }

// reaped stores the result of waiting for a program.
type reaped struct{ err error }

// awaitExit blocks until the program has exited.
func (r *reaped) awaitExit(cmd *exec.Cmd) { r.err = cmd.Wait() }

func (r *reaped) wait(*exec.Cmd) error { return r.err }

// terminateGroup and killGroup kill the program, which may have exited already.
func terminateGroup(cmd *exec.Cmd) { killGroup(cmd) }
func killGroup(cmd *exec.Cmd)      { _ = cmd.Process.Kill() }

func groupLives(*exec.Cmd) bool { return false }

// checkScript accepts every file, because #! lines have no meaning on this platform.
func checkScript(string) error { return nil }
