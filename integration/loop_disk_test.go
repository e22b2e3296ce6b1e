//go:build disks

package integration

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	loopControl   = "/dev/loop-control"
	loopDiskBytes = 512 << 20

	// These are FIFREEZE, EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH, which package unix lacks.
	ioctlFreeze          = 0xc0045877
	ioctlShutdown        = 0x8004587d
	shutdownWithoutFlush = 2
)

// inDiskNamespace is inOwnNamespaces for a test with loop disks, which it skips on a machine that cannot mount any.
func inDiskNamespace(t *testing.T) bool {
	if os.Geteuid() != 0 {
		t.Skip("skipping the disk drills: they need root")
	}
	loop, err := openFreeLoopDevice()
	if err != nil {
		t.Skipf("skipping the disk drills: they need loop devices: %v", err)
	}
	requireOK(t, loop.Close())
	for _, program := range []string{"unshare", "mkfs.ext4", "fsfreeze"} {
		requireProgram(t, program)
	}
	if out, err := exec.Command("unshare", "--mount", "true").CombinedOutput(); err != nil {
		t.Skipf("skipping the disk drills: they need a mount namespace: %s", out)
	}
	return inOwnNamespaces(t, "--mount", "--propagation", "private")
}

func openFreeLoopDevice() (*os.File, error) {
	control, err := os.Open(loopControl)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, err
	}
	return os.OpenFile(fmt.Sprint("/dev/loop", n), os.O_RDWR, 0)
}

// loopDisk is an ext4 file system on a loop device of its own. Even if the test is killed, the mount ends with its namespace, the device
// detaches itself, and the unlinked image is freed.
type loopDisk struct {
	t    *testing.T
	dir  string
	size int64
	// device stays open, so that its number cannot pass to another file system.
	device *os.File
}

func newLoopDisk(t *testing.T) *loopDisk { return newLoopDiskOfSize(t, loopDiskBytes) }

func newLoopDiskOfSize(t *testing.T, size int64) *loopDisk {
	d := &loopDisk{t: t, dir: t.TempDir(), size: size}
	image, err := os.CreateTemp(d.dir, "image")
	requireOK(t, err)
	defer image.Close()
	requireOK(t, image.Truncate(size))
	if out, err := exec.Command("mkfs.ext4", "-q", "-b", "4096", "-m", "0", image.Name()).CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v\n%s", err, out)
	}
	requireOK(t, os.Remove(image.Name()))
	d.device, err = openFreeLoopDevice()
	requireOK(t, err)
	t.Cleanup(func() { requireOK(t, d.device.Close()) })
	// This fails if another program has taken the device meanwhile.
	config := &unix.LoopConfig{Fd: uint32(image.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	requireOK(t, unix.IoctlLoopConfigure(int(d.device.Fd()), config))
	d.mount()
	t.Cleanup(d.unmount)
	return d
}

// mount turns off the journal's frequent commits and the flush at a rename, which would hide a missing sync.
func (d *loopDisk) mount() {
	requireOK(d.t, unix.Mount(d.device.Name(), d.dir, "ext4", unix.MS_NOATIME, "commit=600,noauto_da_alloc"))
}

func (d *loopDisk) unmount() { requireOK(d.t, unix.Unmount(d.dir, 0)) }

// use opens a file of the disk, and calls do only if it really is on the loop device. Every fault goes through it: after a failed
// mount, the same path would lead to the machine's own file system.
func (d *loopDisk) use(name string, flag int, do func(*os.File) error) error {
	file, err := os.OpenFile(filepath.Join(d.dir, name), flag, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	var opened, device unix.Stat_t
	if err := errors.Join(unix.Fstat(int(file.Fd()), &opened), unix.Fstat(int(d.device.Fd()), &device)); err != nil {
		return err
	}
	if opened.Dev != device.Rdev {
		return fmt.Errorf("%s is not on %s", file.Name(), d.device.Name())
	}
	return do(file)
}

// cutPower discards whatever has not reached the device. The disk fails until it is mounted again.
func (d *loopDisk) cutPower() {
	requireOK(d.t, d.use(".", os.O_RDONLY, func(root *os.File) error {
		return unix.IoctlSetPointerInt(int(root.Fd()), ioctlShutdown, shutdownWithoutFlush)
	}))
}

func (d *loopDisk) remount() {
	d.unmount()
	d.mount()
}

// fill allocates every free block. It writes none of them, so the image stays sparse.
func (d *loopDisk) fill() {
	err := d.use("filler", os.O_WRONLY|os.O_CREATE, func(filler *os.File) error {
		return unix.Fallocate(int(filler.Fd()), 0, 0, d.size)
	})
	if !errors.Is(err, unix.ENOSPC) {
		d.t.Fatalf("filling the disk ended with %v", err)
	}
}

// free undoes fill. The blocks are available once the journal has been committed.
func (d *loopDisk) free() {
	requireOK(d.t, d.use("filler", os.O_WRONLY, func(filler *os.File) error { return errors.Join(filler.Truncate(0), filler.Sync()) }))
}

// stall blocks all writes for the given time, or until the test ends. It may be called from any goroutine.
//
// A frozen file system outlives its mount, and its writers cannot be killed. So a process in another session thaws it when its input
// closes, which also happens if the test is killed.
func (d *loopDisk) stall(length time.Duration) {
	err := d.use(".", os.O_RDONLY, func(root *os.File) error {
		thaw := exec.Command("sh", "-c", "trap '' HUP INT TERM; read _; exec fsfreeze --unfreeze /proc/self/fd/3")
		thaw.ExtraFiles, thaw.SysProcAttr = []*os.File{root}, &syscall.SysProcAttr{Setsid: true}
		input, err := thaw.StdinPipe()
		if err != nil {
			return err
		}
		if err := thaw.Start(); err != nil {
			return err
		}
		over := time.Now().Add(length) // writes already block while the freeze flushes
		if err = unix.IoctlSetInt(int(root.Fd()), ioctlFreeze, 0); err == nil {
			pauseCtx(d.t.Context(), time.Until(over))
		}
		return errors.Join(err, input.Close(), thaw.Wait())
	})
	if err != nil {
		d.t.Errorf("stall %s: %v", d.device.Name(), err)
	}
}
