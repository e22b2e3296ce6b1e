package command

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// ownGroup puts the program in its own process group, so that it can be signalled
// together with its children, and has the kernel kill it if this process dies.
// (Pdeathsig is tied to the starting thread, and Go's threads last as long as the
// process.)
func ownGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// reaped waits for a program in two steps. awaitExit leaves it a zombie, so that its
// pid, which is also the group id, cannot be reused while the group is being
// signalled. wait then reaps it.
type reaped struct{}

// awaitExit blocks until the program has exited. Any error is left for wait to report.
func (reaped) awaitExit(cmd *exec.Cmd) {
	for {
		err := unix.Waitid(unix.P_PID, cmd.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

func (reaped) wait(cmd *exec.Cmd) error { return cmd.Wait() }

// groupLives reports whether any process in the program's group is still running.
// Signal 0 cannot tell, because it also succeeds for zombies.
func groupLives(cmd *exec.Cmd) bool {
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // it fails only for a bad pattern
	group := strconv.Itoa(cmd.Process.Pid)
	return slices.ContainsFunc(files, func(file string) bool {
		stat, err := os.ReadFile(file)
		// The command name may contain anything. After it come the state, parent pid
		// and group id.
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		return err == nil && len(fields) > 2 && fields[0] != "Z" && fields[2] == group
	})
}
