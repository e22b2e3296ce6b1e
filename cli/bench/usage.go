package bench

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// usage is the cumulative resource use of the server and the benchmark. The difference between two is the cost of a phase.
type usage struct {
	at time.Time
	// serverCPU is the server's user and system time, or nil if it is unavailable.
	serverCPU *time.Duration
	ownCPU    time.Duration
	rssBytes  int64
	// metrics is empty if the server exposes none.
	metrics samples
}

// measure runs work between two samples of usage.
func (s *session) measure(ctx context.Context, work func() error) (p phase, err error) {
	if p.from, err = s.usage(ctx); err != nil {
		return p, err
	}
	if err := work(); err != nil {
		return p, err
	}
	p.to, err = s.usage(ctx)
	return p, err
}

func (p phase) elapsed() time.Duration { return p.to.at.Sub(p.from.at) }

// clockTick is the unit of CPU times in /proc: USER_HZ is 100 on every platform that Go runs on.
const clockTick = 10 * time.Millisecond

// takeUsage samples this process and the nodes at bases. Local nodes are read through their pids, and remote ones through their
// metrics. CPU time and metrics are summed over the nodes, and memory is that of the largest node.
func takeUsage(ctx context.Context, via *caller, bases []string, pids []int) (usage, error) {
	u := usage{at: time.Now(), metrics: samples{}}
	var err error
	if u.ownCPU, err = ownCPUTime(); err != nil {
		return u, fmt.Errorf("read own CPU time: %w", err)
	}
	var sum time.Duration
	seen := 0
	for i, base := range bases {
		m, err := scrape(ctx, via, base)
		if err != nil {
			return u, err
		}
		for name, value := range m {
			u.metrics[name] += value
		}
		pid := 0
		if i < len(pids) {
			pid = pids[i]
		}
		if cpu, rss, ok := nodeUsage(pid, m); ok {
			seen++
			sum += cpu
			u.rssBytes = max(u.rssBytes, rss)
		}
	}
	if seen == len(bases) {
		u.serverCPU = &sum
	}
	return u, nil
}

// nodeUsage returns a node's CPU time and memory from /proc, or failing that from its metrics.
func nodeUsage(pid int, m samples) (cpu time.Duration, rss int64, ok bool) {
	if cpu, rss, err := processUsage(pid); err == nil {
		return cpu, rss, true
	}
	seconds, ok := m[metricCPU]
	return time.Duration(seconds * float64(time.Second)), int64(m[metricRSS]), ok
}

// processUsage reads CPU time and resident memory of a process from /proc.
func processUsage(pid int) (cpu time.Duration, rssBytes int64, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, fmt.Errorf("read process %d: %w", pid, err)
	}
	return parseStat(string(stat))
}

// parseStat reads /proc/PID/stat. The command's name, in parentheses, may hold anything; fields are counted after it.
func parseStat(stat string) (cpu time.Duration, rssBytes int64, err error) {
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	const utime, stime, rss = 11, 12, 21
	if len(fields) <= rss {
		return 0, 0, fmt.Errorf("parse process status: %d fields", len(fields))
	}
	var n [3]int64
	for k, field := range []int{utime, stime, rss} {
		if n[k], err = strconv.ParseInt(fields[field], 10, 64); err != nil {
			return 0, 0, fmt.Errorf("parse process status: %w", err)
		}
	}
	return time.Duration(n[0]+n[1]) * clockTick, n[2] * int64(os.Getpagesize()), nil
}

// notePeakMemory records the peak memory of the largest server since it started. That of a target is not known.
func (s *session) notePeakMemory(r *Result) error {
	if s.fleet == nil {
		return nil
	}
	peak, err := peakMemory(s.fleet.pids())
	r.ServerPeakRSSMB = megabytes(peak)
	return err
}

// peakMemory returns the highest peak resident memory among the processes, in bytes, or 0 on a system without /proc.
func peakMemory(pids []int) (most int64, err error) {
	if runtime.GOOS != "linux" {
		return 0, nil
	}
	for _, pid := range pids {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			return 0, fmt.Errorf("read process %d: %w", pid, err)
		}
		peak, err := parsePeak(string(status))
		if err != nil {
			return 0, err
		}
		most = max(most, peak)
	}
	return most, nil
}

// parsePeak reads the high-water mark of resident memory from /proc/PID/status, in bytes.
func parsePeak(status string) (int64, error) {
	_, rest, _ := strings.Cut(status, "\nVmHWM:")
	var kib int64
	if _, err := fmt.Sscanf(rest, "%d kB", &kib); err != nil {
		return 0, fmt.Errorf("parse VmHWM of process status: %w", err)
	}
	return kib << 10, nil
}

// diskBytes returns the disk space used under dir. It skips files that the running server deletes meanwhile.
func diskBytes(dir string) (int64, error) {
	var sum int64
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var info fs.FileInfo
			if info, err = d.Info(); err == nil {
				sum += allocated(info)
			}
		}
		if os.IsNotExist(err) {
			return nil
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("measure disk use of %s: %w", dir, err)
	}
	return sum, nil
}
