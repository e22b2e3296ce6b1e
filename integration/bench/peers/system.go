package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"
)

// system is a column of the table.
type system struct {
	name      string
	isPeer    bool
	batchSize int
	// start returns when the servers accept jobs.
	start func(context.Context, *servers) (dialer, error)
}

// profile is the kind of application process that a connection represents.
type profile int

const (
	// largeProcess is the only client, tuned for throughput.
	largeProcess profile = iota
	// fleetProcess is one of many small producers or workers.
	fleetProcess
)

// slots returns the number of jobs that a worker takes at a time.
func (p profile) slots() int {
	if p == fleetProcess {
		return 10
	}
	return 2000
}

// dialer opens the connections of one application process. It is not called concurrently.
type dialer func(context.Context, profile) (connection, error)

// connection is a system's Go client. It is safe for concurrent use. Creates return when the jobs are synced to disk.
type connection interface {
	create(context.Context, job) error
	createBatch(context.Context, []job) error
	// work runs handle for each job until ctx ends, and waits for the running handlers.
	work(ctx context.Context, handle func(payload string)) error
	close()
}

// job runs once. A zero due time means now.
type job struct {
	id  int
	due time.Time
}

const systemSyntax = "carillon, carillon:NODES, carillon:NODESxSHARDS, river or nats"

var carillonName = regexp.MustCompile(`^carillon(?::([1-9]\d?)(?:x([1-9]\d{0,3}))?)?$`)

// findSystem also checks that the system's programs exist, so that a missing one is reported before the first measurement.
func findSystem(name, binary string) (system, error) {
	switch name {
	case "nats":
		return system{name: name, isPeer: true, batchSize: 500, start: startNATS}, nil
	case "river":
		for _, program := range []string{"initdb", "postgres"} {
			if _, err := exec.LookPath(program); err != nil {
				return system{}, fmt.Errorf("%w: add PostgreSQL's programs to PATH, or leave river out of -systems", err)
			}
		}
		return system{name: name, isPeer: true, batchSize: 5000, start: startRiver}, nil
	}
	match := carillonName.FindStringSubmatch(name)
	if match == nil {
		return system{}, fmt.Errorf("unknown system %q: use %s", name, systemSyntax)
	}
	path, err := exec.LookPath(binary)
	if err != nil {
		return system{}, fmt.Errorf("-binary: %w", err)
	}
	cluster := carillonCluster{shards: match[2]}
	cluster.nodes, _ = strconv.Atoi(cmp.Or(match[1], "1")) // the pattern allows only digits
	cluster.binary, err = filepath.Abs(path)
	return system{name: name, batchSize: 5000, start: cluster.start}, err
}
