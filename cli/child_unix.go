//go:build unix

package cli

import "syscall"

// ownGroup puts a child in its own process group, so that Ctrl-C does not stop it before the parent has finished using it.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
