package main

import (
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/integration/bench/internal/probe"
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
		sample.servers = append(sample.servers, probe.TreeCPU(process.Pid)) // PostgreSQL has a process for each connection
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
