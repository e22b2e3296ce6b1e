package launch

import (
	"os/exec"
	"syscall"
)

// KillWithParent makes the kernel kill a command's process if this one dies, as a test does when it panics or times out.
func KillWithParent(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
