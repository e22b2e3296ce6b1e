//go:build unix

package command

import (
	"os/exec"
	"syscall"
)

// detach makes cmd the leader of a new session, and so of its own process group. Without a
// controlling terminal, it cannot type commands into the worker's.
func detach(cmd *exec.Cmd, u *User) error {
	cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Setsid = false, true
	if u != nil {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: u.UID, Gid: u.GID, Groups: u.Groups}
	}
	return nil
}
