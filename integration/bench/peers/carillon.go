package main

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/integration/bench/internal/probe"
	"github.com/carillon-scheduler/carillon/internal/launch"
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
	cluster, err := launch.NewCluster(c.binary, group.dir, c.nodes)
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, node := range cluster.Nodes {
		if c.nodes == 1 {
			node.Args = nil // a single node runs without peers
		}
		if c.shards != "" {
			node.Args = append(node.Args, "--shards", c.shards)
		}
		if err := group.start(c.binary, node.Command().Args[1:]...); err != nil {
			return nil, err
		}
		addresses = append(addresses, node.Addr)
	}
	target := strings.Join(addresses, ",")
	dial := func(_ context.Context, p profile) (connection, error) {
		api, err := client.New(target)
		return carillonConnection{api, p}, err
	}
	return dial, awaitReady(ctx, func(ctx context.Context) error { return probe.Replicas(ctx, target, c.nodes) })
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
