package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// cpuSample is the CPU time that this process and each server have used so far.
type cpuSample struct {
	clients time.Duration
	servers []time.Duration
}

// cpuCost is the CPU time per job.
type cpuCost struct{ clients, servers, busiestServer time.Duration }

func (s *servers) cpu() cpuSample {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	sample := cpuSample{clients: time.Duration(usage.Utime.Nano() + usage.Stime.Nano())}
	for _, process := range s.processes {
		sample.servers = append(sample.servers, treeCPU(strconv.Itoa(process.Pid)))
	}
	return sample
}

func (s cpuSample) costSince(before cpuSample, jobs int) cpuCost {
	cost := cpuCost{clients: (s.clients - before.clients) / time.Duration(jobs)}
	for i := range s.servers {
		used := (s.servers[i] - before.servers[i]) / time.Duration(jobs)
		cost.servers += used
		cost.busiestServer = max(cost.busiestServer, used)
	}
	return cost
}

// treeCPU returns the CPU time of a process and its descendants, since PostgreSQL has a process for each connection.
func treeCPU(pid string) (total time.Duration) {
	const tick = 10 * time.Millisecond // Linux's USER_HZ
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%s/stat", pid))
	if err != nil {
		return 0 // the process has ended, and its time now counts for its parent
	}
	afterName := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	for _, field := range afterName[11:15] { // utime, stime, cutime and cstime
		ticks, _ := strconv.Atoi(field)
		total += time.Duration(ticks) * tick
	}
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%s/task/*/children", pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			total += treeCPU(child)
		}
	}
	return total
}
