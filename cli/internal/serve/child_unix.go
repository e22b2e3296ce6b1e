//go:build unix

package serve

import "syscall"

// OwnGroup puts a child in its own process group, so that Ctrl-C does not stop it before the parent has finished using it.
func OwnGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
