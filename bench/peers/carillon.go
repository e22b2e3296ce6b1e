package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// carillonCluster is Carillon with its default settings.
type carillonCluster struct {
	binary string
	nodes  int
	// shards is the value of --shards, or empty for the server's default.
	shards string
}

func (c carillonCluster) start(ctx context.Context, group *servers) (dialer, error) {
	addresses, err := loopbackAddresses(c.nodes)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(group.dir, "secret"), []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		return nil, err
	}
	for i := range addresses {
		if err := group.start(c.binary, c.arguments(i, addresses)...); err != nil {
			return nil, err
		}
	}
	target := strings.Join(addresses, ",")
	dial := func(_ context.Context, p profile) (connection, error) {
		api, err := client.New(target)
		return carillonConnection{api, p}, err
	}
	return dial, awaitReady(ctx, func(ctx context.Context) error { return c.checkReplicas(ctx, target) })
}

func (c carillonCluster) arguments(node int, addresses []string) []string {
	name := fmt.Sprint("n", node)
	args := []string{"serve", "--name", name, "--data", name, "--listen", addresses[node]}
	if c.shards != "" {
		args = append(args, "--shards", c.shards)
	}
	if c.nodes == 1 {
		return args
	}
	var peers []string
	for i, address := range addresses {
		peers = append(peers, fmt.Sprintf("n%d=%s", i, address))
	}
	return append(args, "--cluster-secret-file", "secret", "--peers", strings.Join(peers, ","))
}

// checkReplicas fails until all nodes have joined and every shard has all its voters. An earlier measurement would omit replication.
func (c carillonCluster) checkReplicas(ctx context.Context, target string) error {
	api, err := client.New(target)
	if err != nil {
		return err
	}
	defer api.Close()
	cluster, err := api.GetCluster(ctx, &carillonv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	if len(cluster.Nodes) < c.nodes || len(cluster.Shards) == 0 {
		return fmt.Errorf("the cluster has only %d nodes and %d shards", len(cluster.Nodes), len(cluster.Shards))
	}
	for _, shard := range cluster.Shards {
		voters := 0
		for _, member := range shard.Members {
			if !member.Learner {
				voters++
			}
		}
		if !shard.Established || voters < min(c.nodes, 3) {
			return fmt.Errorf("shard %d lacks a leader or replicas", shard.Id)
		}
	}
	return nil
}

type carillonConnection struct {
	api     *client.Client
	profile profile
}

func (c carillonConnection) create(ctx context.Context, j job) error {
	spec := client.Job{Payload: []byte(payload(j.id))}
	if !j.due.IsZero() {
		spec.Schedule = client.At(j.due)
	}
	_, err := c.api.Create(ctx, spec)
	return err
}

// createBatch sends shed items again, as the client's documentation requires.
func (c carillonConnection) createBatch(ctx context.Context, jobs []job) error {
	items := make([]*carillonv1.CreateJobRequest, len(jobs))
	for i, j := range jobs {
		items[i] = &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: client.At(j.due), Payload: []byte(payload(j.id))}}
	}
	for {
		results, err := c.api.BatchCreateJobs(ctx, &carillonv1.BatchCreateJobsRequest{Items: items})
		if err != nil {
			return err
		}
		var shed []*carillonv1.CreateJobRequest
		for i, r := range results {
			if errors.Is(r.Err, client.ErrOverloaded) || errors.Is(r.Err, client.ErrUnavailable) {
				shed = append(shed, items[i])
			} else if r.Err != nil {
				return r.Err
			}
		}
		if items = shed; len(items) == 0 {
			return nil
		}
		sleep(ctx, 20*time.Millisecond)
	}
}

func (c carillonConnection) work(ctx context.Context, handle func(string)) error {
	config := client.WorkerConfig{Queues: []string{"default"}, Concurrency: c.profile.slots(), Logger: slog.New(slog.DiscardHandler)}
	return client.NewWorker(c.api, config, func(_ context.Context, e *client.Execution) ([]byte, error) {
		handle(string(e.Payload))
		return nil, nil
	}).Run(ctx)
}

func (c carillonConnection) close() { _ = c.api.Close() }
