package admin

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/shard/backend"
)

// voterCacheAge is how long one cluster status serves the shards of a verification. It is shorter than verifyRetryPause, so a
// repeated attempt sees the cluster as it is by then.
const voterCacheAge = verifyRetryPause / 2

// voter is the location of a voting replica, or of a standby that is verified along with those.
type voter struct {
	store, node string
	// unreachable is set if the node did not respond to the status request.
	unreachable bool
}

// voterCache finds the voters of shards. Collecting a cluster status waits for nodes that do not respond, so the shards of one
// verification share it. It is safe for concurrent use.
type voterCache struct {
	describe  func(ctx context.Context, topTenants, topHot int) (backend.ClusterStatus, error)
	isStandby func(shard uint32, store string) bool

	mu      sync.Mutex
	status  backend.ClusterStatus
	expires time.Time
}

// of returns a shard's voters according to its leader, or else to any node that has a replica. It also returns the standbys that
// can be verified now.
func (c *voterCache) of(ctx context.Context, shard uint32) (voters, standbys []voter, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !time.Now().Before(c.expires) {
		if c.status, err = c.describe(ctx, 0, 0); err != nil {
			return nil, nil, err
		}
		c.expires = time.Now().Add(voterCacheAge)
	}
	nodes := map[string]backend.NodeStatus{}
	for _, node := range c.status.Nodes {
		nodes[node.Store] = node
	}
	for _, s := range c.status.Shards {
		if s.ID != shard {
			continue
		}
		for _, store := range s.ReplicaStores {
			node, known := nodes[store]
			voters = append(voters, voter{store, cmp.Or(node.Name, store), known && node.StartedMS == 0})
		}
		for _, m := range s.Members {
			isCurrent := m.Learner && m.Active && !m.Snapshot && nodes[m.Store].StartedMS != 0
			if isCurrent && !slices.Contains(s.ReplicaStores, m.Store) && c.isStandby(shard, m.Store) {
				standbys = append(standbys, voter{store: m.Store, node: cmp.Or(nodes[m.Store].Name, m.Store)})
			}
		}
	}
	return voters, standbys, nil
}

// unreachableReplicas returns a result for each unreachable voter, sorted by node name.
func unreachableReplicas(voters []voter) (replicas []backend.ReplicaVerification) {
	for _, v := range voters {
		if v.unreachable {
			replicas = append(replicas, backend.ReplicaVerification{Node: v.node, Reason: "the node is unreachable"})
		}
	}
	slices.SortFunc(replicas, func(a, b backend.ReplicaVerification) int { return cmp.Compare(a.Node, b.Node) })
	return replicas
}
