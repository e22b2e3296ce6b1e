//go:build !unix

package serve

import "syscall"

// OwnGroup does nothing, because this platform has no process groups.
func OwnGroup() *syscall.SysProcAttr { return nil }
