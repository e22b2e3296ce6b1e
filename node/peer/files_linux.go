package peer

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// memoryFiles puts the credentials in anonymous files, which vanish with the process however it ends.
func (c *Credentials) memoryFiles() (*Files, error) {
	var open []*os.File
	release := func() (err error) {
		for _, f := range open {
			err = errors.Join(err, f.Close())
		}
		open = nil
		return err
	}
	paths := map[string]string{}
	for name, content := range c.pemFiles() {
		fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
		if err != nil {
			return nil, errors.Join(os.NewSyscallError("memfd_create", err), release())
		}
		f := os.NewFile(uintptr(fd), name)
		open, paths[name] = append(open, f), fmt.Sprintf("/proc/self/fd/%d", fd)
		if _, err = f.Write(content); err == nil {
			_, err = os.ReadFile(paths[name]) // /proc may not be mounted
		}
		if err != nil {
			return nil, errors.Join(err, release())
		}
	}
	return &Files{CA: paths[CAFile], Cert: paths[CertFile], Key: paths[KeyFile], release: release}, nil
}
