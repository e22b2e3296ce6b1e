package probe

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// CPU returns the CPU time of all threads of a process, without its children. It returns 0 if the process has ended.
func CPU(pid int) time.Duration {
	// This is the clock that clock_getcpuclockid(3) returns. It counts nanoseconds, whereas /proc counts ticks.
	clock := int32(^pid<<3 | 2)
	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		return 0
	}
	return time.Duration(used.Nano())
}

// TreeCPU returns the CPU time of a process and its descendants, including those that have ended.
func TreeCPU(pid int) time.Duration {
	const tick = 10 * time.Millisecond // Linux's USER_HZ
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0 // the process has ended, and its time now counts for its parent
	}
	total := CPU(pid)
	afterName := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	for _, field := range afterName[13:15] { // cutime and cstime
		ticks, _ := strconv.Atoi(field)
		total += time.Duration(ticks) * tick
	}
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for field := range strings.FieldsSeq(string(children)) {
			child, _ := strconv.Atoi(field)
			total += TreeCPU(child)
		}
	}
	return total
}
