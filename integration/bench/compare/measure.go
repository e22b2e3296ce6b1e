package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"runtime/debug"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

// gcPercent is that of carillon bench. The load generator collects garbage less often, because it shares the CPU with the server.
const gcPercent = 400

// The indexes of the two servers, in the order in which they run.
const (
	release = iota
	checkout
)

// server is one of the two binaries that are compared.
type server struct{ name, binary string }

// with returns c for this server.
func (s server) with(c bench.Config) bench.Config {
	c.Binary = s.binary
	return c
}

// measureFunc makes one run on new servers. It fails if a job was lost, repeated, early or corrupt.
type measureFunc func(ctx context.Context, c bench.Config) (*bench.Result, error)

// runBench is the measureFunc of real servers. They are stopped and their data is removed before it returns, also if ctx ends.
func runBench(ctx context.Context, c bench.Config) (*bench.Result, error) {
	debug.SetGCPercent(gcPercent)
	debug.FreeOSMemory() // so that no run pays for the garbage of the one before
	c.JSON, c.SkipDisk, c.AnyRelease = true, true, true
	var out bytes.Buffer
	if err := bench.Run(ctx, c, &out); err != nil {
		return nil, err
	}
	result := &bench.Result{}
	if err := json.Unmarshal(out.Bytes(), result); err != nil {
		return nil, fmt.Errorf("decode the result: %w", err)
	}
	return result, nil
}

// commandLine returns the command that makes the same run with the checkout.
func commandLine(c bench.Config) string {
	line := fmt.Sprintf("carillon bench %s --nodes %d --shards %d -n %d", c.Workload, c.Nodes, c.Shards, c.N)
	if c.Interval != 0 {
		line += fmt.Sprintf(" --interval %gs", c.Interval.Seconds())
	}
	if c.For != 0 {
		line += fmt.Sprintf(" --for %gs", c.For.Seconds())
	}
	if c.Outage != 0 {
		line += fmt.Sprintf(" --outage %gs", c.Outage.Seconds())
	}
	if c.Cron {
		line += " --cron"
	}
	if c.GoWorker {
		line += " --go-worker"
	}
	return line
}
