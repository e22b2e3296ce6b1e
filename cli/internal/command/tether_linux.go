package command

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// tether has the kernel kill a process group if this process dies before it calls release. Pdeathsig reaches only the group's leader.
//
// Closing one end of a pipe signals the owner of the other end, if that is asynchronous. This process holds both ends, and both are set up
// to send SIGKILL to the group, because the order in which a dying process's files are closed is unspecified.
func tether(group int) (release func(), err error) {
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		return func() {}, fmt.Errorf("create a pipe: %w", err)
	}
	set := func(command, value int) (err error) {
		for _, end := range ends {
			_, failed := unix.FcntlInt(uintptr(end), command, value)
			err = errors.Join(err, failed)
		}
		return err
	}
	release = func() {
		// These cannot fail for descriptors that are open.
		_ = set(unix.F_SETFL, 0)
		_ = unix.Close(ends[0])
		_ = unix.Close(ends[1])
	}
	return release, errors.Join(set(unix.F_SETOWN, -group), set(unix.F_SETSIG, int(unix.SIGKILL)), set(unix.F_SETFL, unix.O_ASYNC))
}
