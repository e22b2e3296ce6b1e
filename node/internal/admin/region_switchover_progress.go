package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// reportTimeout limits how long a leader's node can delay a round of the controller.
	reportTimeout = time.Second
	// maxSampleAge is longer than the pause between two rounds.
	maxSampleAge = 10 * time.Second
)

// RegionProgress tells the controller which replicas have caught up. It is not safe for concurrent use.
//
// A distant replica of a busy shard is always a few entries behind, and the size of that gap says nothing about whether the leader
// still has them. A replica therefore counts once it has everything that was committed at the previous call.
type RegionProgress struct {
	status func(ctx context.Context, store string) (*clusterv1.NodeStatusResponse, error)
	// committed holds the shards' commit indexes at the time sampled.
	committed map[uint32]uint64
	sampled   time.Time
}

// NewRegionProgress returns a RegionProgress that asks the nodes with status, which must be safe for concurrent use.
func NewRegionProgress(status func(ctx context.Context, store string) (*clusterv1.NodeStatusResponse, error)) *RegionProgress {
	return &RegionProgress{status: status}
}

// CaughtUp returns a value for v.CaughtUp. It omits the shards whose leaders do not respond.
func (p *RegionProgress) CaughtUp(ctx context.Context, v control.View) map[uint32][]uint64 {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	leaders := slices.Compact(slices.Sorted(maps.Values(v.Leaders)))
	reports := shard.All(ctx, leaders, func(ctx context.Context, store string) []*clusterv1.ShardStatus {
		status, _ := p.status(ctx, store)
		return status.GetShards()
	})
	previous := p.committed
	if time.Since(p.sampled) > maxSampleAge {
		previous = nil
	}
	p.committed, p.sampled = map[uint32]uint64{}, time.Now()
	caughtUp := map[uint32][]uint64{}
	for _, s := range slices.Concat(reports...) {
		if !s.GetEstablished() {
			continue
		}
		p.committed[s.GetId()] = s.GetCommitted()
		needed, ok := previous[s.GetId()]
		if !ok {
			needed = s.GetCommitted()
		}
		for _, r := range s.GetProgress() {
			if r.GetActive() && !r.GetSnapshot() && r.GetMatch() >= needed {
				caughtUp[s.GetId()] = append(caughtUp[s.GetId()], r.GetReplicaId())
			}
		}
	}
	return caughtUp
}
