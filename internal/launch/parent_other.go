//go:build !linux

package launch

import "os/exec"

// KillWithParent does nothing, because this platform cannot signal a process when its parent dies.
func KillWithParent(*exec.Cmd) {}
