// Package probe observes the processes and clusters that the benchmarks in features and peers start. It is safe for concurrent use.
package probe

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Replicas fails until all nodes have joined and every shard has all its voters. An earlier measurement would omit replication.
func Replicas(ctx context.Context, target string, nodes int) error {
	api, err := client.New(target)
	if err != nil {
		return err
	}
	defer api.Close()
	cluster, err := api.GetCluster(ctx, &carillonv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	if len(cluster.Nodes) < nodes || len(cluster.Shards) == 0 {
		return fmt.Errorf("the cluster has only %d nodes and %d shards", len(cluster.Nodes), len(cluster.Shards))
	}
	for _, shard := range cluster.Shards {
		voters := 0
		for _, member := range shard.Members {
			if !member.Learner {
				voters++
			}
		}
		if !shard.Established || voters < min(nodes, 3) {
			return fmt.Errorf("shard %d lacks a leader or replicas", shard.Id)
		}
	}
	return nil
}
