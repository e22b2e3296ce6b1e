package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// This file records directories that a release leaves behind when it is killed at a bad moment.
const (
	// splitArchive is a single node that was killed just after a split, between the parent's tombstone and the deletion of its rows.
	splitArchive = "data-killed-in-split.zip"
	// clusterArchive holds the directories of three nodes that were killed together under load.
	clusterArchive = "data-killed-cluster.zip"
)

const (
	crashQueue = "in-flight"
	// splitJobs is the number of jobs in splitArchive, all of which are due at fixtureEnd.
	splitJobs = 40
)

// inFlight is what the clients of clusterArchive knew when its nodes were killed.
type inFlight struct {
	// Accepted has the ids of the jobs whose creation was acknowledged.
	Accepted []string `json:"accepted"`
	// Reported has those for which a worker has sent a success, with whether that was acknowledged.
	Reported map[string]bool `json:"reported"`
}

// recordKilledInSplit kills a node as soon as a split retires the parent, until the directory has the remains of that replica.
func (r *recorder) recordKilledInSplit(ctx context.Context) error {
	dir := r.workDir(splitArchive)
	for range 100 {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		node := &launch.Server{Binary: r.binary, Dir: dir, Addr: launch.AnyPort, Args: []string{"--virtual-clock", fixtureStart}}
		if err := node.Start(); err != nil {
			return err
		}
		s := &server{ctx: ctx, schema: r.schema, node: node, err: awaitReady(ctx, node)}
		for i := range splitJobs {
			createJob(s, fmt.Sprint("job-", i), crashQueue, `"schedule": {"at": "`+fixtureEnd+`"}`)
		}
		s.call("SplitService.SplitShard", `{"shard": 1}`)
		for phase := any(nil); s.err == nil && phase != "SPLIT_PHASE_RETIRING" && phase != "SPLIT_PHASE_DONE"; {
			phase = field(s.call("SplitService.GetSplit", `{}`), "split", "phase")
		}
		if err := errors.Join(s.stop(os.Kill), os.RemoveAll(node.AddressFile())); err != nil {
			return err
		}
		if isInterrupted, err := hasInterruptedRemoval(dir); err != nil || isInterrupted {
			return errors.Join(err, r.save(splitArchive))
		}
	}
	return errors.New("no kill has interrupted the removal of a split's parent")
}

// hasInterruptedRemoval reports whether the store in dir has rows of the first shard, but no replica of it.
func hasInterruptedRemoval(dir string) (is bool, err error) {
	err = store.Inspect(filepath.Join(dir, "pebble"), store.Options{}, func(source store.Source) error {
		_, hasRows := store.NewReader(source, 1).Get([]byte{keys.KindConfState})
		_, exists, err := replica.Load(source, 1)
		is = hasRows && !exists
		return err
	})
	return is, err
}

// startCluster starts three nodes on the directories n1 to n3 in dir, at new addresses, and returns a client of each.
func (f *fixture) startCluster(ctx context.Context, dir string, flags ...string) (servers []*server, err error) {
	c, err := launch.NewCluster(f.binary, dir, 3, flags...)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(c.SecretFile, []byte(strings.Repeat("fixture", 8)), 0o600); err != nil {
		return nil, err
	}
	for _, node := range c.Nodes {
		if err := node.Start(); err != nil {
			return nil, errors.Join(err, stopAll(servers))
		}
		servers = append(servers, &server{ctx: ctx, schema: f.schema, node: node})
	}
	for _, s := range servers {
		s.err = awaitReady(ctx, s.node)
	}
	return servers, nil
}

// stopAll kills the servers at the same time, and returns their failures.
func stopAll(servers []*server) error {
	errs := make([]error, len(servers))
	var killing sync.WaitGroup
	for i, s := range servers {
		killing.Go(func() { errs[i] = errors.Join(s.stop(os.Kill), os.RemoveAll(s.node.AddressFile())) })
	}
	killing.Wait()
	return errors.Join(errs...)
}

// recordKilledCluster kills three nodes while a client of each creates, claims and completes jobs.
func (r *recorder) recordKilledCluster(ctx context.Context) error {
	dir := r.workDir(clusterArchive)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	servers, err := r.startCluster(ctx, dir, "--shards", "3")
	if err != nil {
		return err
	}
	r.InFlight = &inFlight{Reported: map[string]bool{}}
	var (
		mu      sync.Mutex
		created atomic.Int64
		clients sync.WaitGroup
	)
	locked := func(change func()) {
		mu.Lock()
		defer mu.Unlock()
		change()
	}
	for i := range 4 * len(servers) {
		s := *servers[i%len(servers)] // Each client ends with its own first failure.
		clients.Go(func() {
			for s.err == nil {
				n := created.Add(1)
				id := fmt.Sprint("job-", n)
				if createJob(&s, id, crashQueue, `"lease": "5s"`); s.err == nil {
					locked(func() { r.InFlight.Accepted = append(r.InFlight.Accepted, id) })
				}
				if n%4 == 0 {
					continue // A backlog builds up.
				}
				for _, lease := range objects(s.call("WorkerService.Claim", `{"worker": "w1", "queues": [%q]}`, crashQueue)["leases"]) {
					if n%25 != 0 { // Some handlers are still running.
						isAcknowledged := complete(&s, lease, `"succeeded": {}`) != nil
						locked(func() { r.InFlight.Reported[fmt.Sprint(lease["jobId"])] = isAcknowledged })
					}
				}
			}
		})
	}
	servers[0].await("the cluster is under load", func() bool { return created.Load() > 400 })
	err = stopAll(servers)
	clients.Wait()
	return errors.Join(err, os.Remove(filepath.Join(dir, "secret")), r.save(clusterArchive))
}
