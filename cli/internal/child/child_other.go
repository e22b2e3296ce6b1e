//go:build !unix

package child

import "syscall"

// OwnGroup does nothing, because this platform has no process groups.
func OwnGroup() *syscall.SysProcAttr { return nil }
