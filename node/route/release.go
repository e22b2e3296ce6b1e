package route

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// releases queues, by store, the leases to release on other nodes.
type releases struct {
	wake chan struct{}

	mu      sync.Mutex
	pending map[string][]*clusterv1.LeaseRef
	waiting int
}

// Release returns leases that could not be delivered to the current leaders of their shards, so that they do not count as
// attempts. It does not block. A lease that cannot be released expires at its deadline.
func (p *Poller) Release(leases []*storagev1.Execution) {
	var here []*storagev1.Execution
	p.releases.mu.Lock()
	for _, e := range leases {
		id := p.cfg.Map.ShardOf(e.Tenant, e.JobId)
		store := p.releaseAt(p.cfg.Map.Current(), id)
		switch {
		case store == p.self:
			here = append(here, e)
		case p.releases.waiting >= maxReleases:
			p.router.counters.releasesDropped.Add(1)
		default:
			p.releases.pending[store] = append(p.releases.pending[store], encodeLease(e))
			p.releases.waiting++
		}
	}
	p.releases.mu.Unlock()
	if len(here) > 0 {
		p.local.Release(here)
	}
	if len(here) < len(leases) {
		select {
		case p.releases.wake <- struct{}{}:
		default:
		}
	}
}

// releaseAt returns the store that releases a shard's leases. Until a child has a leader, its parent's leader collects them.
func (p *Poller) releaseAt(m *shard.Map, id uint32) string {
	if birth, isChild := m.BirthOf(id); isChild && p.router.cfg.Leader(id) == "" {
		id = birth.Parent
	}
	return p.router.leader(id)
}

// loadTemplates completes leases that another node has released with the templates from this node's rows. A Release call only
// identifies each lease, but the dispatcher needs its queue and fairness key to free its slot under a concurrency limit.
func (p *Poller) loadTemplates(ctx context.Context, local Local, leases []*storagev1.Execution) {
	byShard := map[uint32][]*storagev1.Execution{}
	for _, e := range leases {
		shard := p.cfg.Map.ShardOf(e.Tenant, e.JobId)
		byShard[shard] = append(byShard[shard], e)
	}
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		// A stale read is enough: if this node leads the shard, it has applied every lease that its dispatcher counts.
		err := local.View(ctx, shard, true, func(rows rows.Reader) error {
			for _, e := range byShard[shard] {
				if value, live := rows.Get(keys.Leased(e.Fencing)); live {
					var stored storagev1.Execution
					if err := stored.UnmarshalVT(value); err != nil {
						return err
					}
					e.Template = stored.Template
				}
			}
			return nil
		})
		if err != nil { // Without a readable replica this node does not lead the shard, and the dispatcher drops the release.
			p.log.Debug("cannot read released leases", slog.Any("shard", shard), slog.Any("error", err))
		}
	}
}

// Run sends queued releases to other nodes until ctx ends, and then spends up to one second on those that remain.
func (p *Poller) Run(ctx context.Context) error {
	// Calls in flight when ctx ends get the same grace period.
	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(releaseGrace, cancel) })
	defer stop()
	for {
		select {
		case <-p.releases.wake:
			p.FlushReleases(sending)
		case <-ctx.Done():
			p.FlushReleases(sending)
			return ctx.Err()
		}
	}
}

// PendingReleases returns the number of leases that are queued for release on other nodes.
func (p *Poller) PendingReleases() int {
	p.releases.mu.Lock()
	defer p.releases.mu.Unlock()
	return p.releases.waiting
}

// FlushReleases makes one attempt to send every queued release. Run calls it; the simulation calls it in place of Run.
func (p *Poller) FlushReleases(ctx context.Context) {
	p.releases.mu.Lock()
	pending := p.releases.pending
	p.releases.pending, p.releases.waiting = map[string][]*clusterv1.LeaseRef{}, 0
	p.releases.mu.Unlock()
	for _, store := range slices.Sorted(maps.Keys(pending)) {
		leases := pending[store]
		peer, err := p.router.peer(store)
		for err == nil && len(leases) > 0 {
			n := min(len(leases), maxReleasesPerCall)
			_, err = call(ctx, peer, peer.client.Release, &clusterv1.ReleaseRequest{Store: store, Leases: leases[:n]})
			if err == nil {
				leases = leases[n:]
			}
		}
		if err != nil {
			p.log.Warn("cannot release undelivered leases; they will expire at their deadlines",
				slog.String("store", store), slog.Int("leases", len(leases)), slog.Any("error", err))
			p.router.counters.releasesDropped.Add(uint64(len(leases)))
		}
	}
}
