package membership

import (
	"context"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
)

// establishRegions gives a new cluster the configured regions. The node that forms it does so before it admits others. In a cluster that
// exists without regions, a new node outside the configured home waits for them, because registering would get it votes.
func (m *Member) establishRegions(ctx context.Context) error {
	wanted := m.cfg.Regions
	switch {
	case !wanted.IsSet() || m.deps.Local.Map != nil:
		return nil
	case !wanted.IsHome(m.cfg.Locality):
		return m.awaitRegions(ctx)
	}
	if _, err := m.plane.Map(ctx); !errors.Is(err, control.ErrNoMap) {
		return err
	}
	wanted.Epoch = 1
	if err := control.PutRegions(ctx, m.etcdPlane, wanted); !errors.Is(err, control.ErrRecordChanged) {
		return err
	}
	return nil
}

// awaitRegions returns once the cluster has regions.
func (m *Member) awaitRegions(ctx context.Context) error {
	if regions, err := control.GetRegions(ctx, m.etcdPlane); err != nil || regions.IsSet() {
		return err
	}
	reason := "the cluster to have regions; run 'carillon region set --home " + m.cfg.Regions.Home + " --standby " + m.cfg.Locality.Region + "'"
	m.logger.Warn("waiting to register, because this node is outside --home-region and would get votes", "for", reason)
	m.deps.WaitFor(reason)
	return loop.Until(ctx, func() bool { return m.knownRegions().IsSet() })
}

// inHome returns the stores that may have votes.
func (m *Member) inHome(ctx context.Context, stores []control.StoreRecord) ([]control.StoreRecord, error) {
	regions, err := control.GetRegions(ctx, m.etcdPlane)
	return slices.DeleteFunc(slices.Clone(stores), func(s control.StoreRecord) bool { return !regions.IsHome(s.Locality) }), err
}

// resumeRegions puts the regions of a restored backup into force.
func (m *Member) resumeRegions(ctx context.Context) error {
	return recovery.ResumeRegions(ctx, m.etcdPlane, m.cfg.Locality.Region, m.logger)
}

// followRegions keeps m.regions up to date until ctx ends.
func (m *Member) followRegions(ctx context.Context) error {
	// The watch would not report that there is no record.
	err := whileUnavailable(ctx, func(ctx context.Context) error {
		regions, err := control.GetRegions(ctx, m.etcdPlane)
		if err == nil {
			m.regions.Store(&regions)
		}
		return err
	})
	if err == nil {
		err = m.etcdPlane.WatchRegions(ctx, func(r control.Regions) { m.regions.Store(&r) })
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// knownRegions returns the last known regions, or the zero value before they have been read.
func (m *Member) knownRegions() control.Regions {
	if regions := m.regions.Load(); regions != nil {
		return *regions
	}
	return control.Regions{}
}

// isHome reports whether this node is known to be allowed a vote.
func (m *Member) isHome() bool {
	regions := m.regions.Load()
	return regions != nil && regions.IsHome(m.cfg.Locality)
}

// leadFromHome hands etcd's leadership to the home region whenever this node has it outside, so that removing its member causes no
// election. It runs until ctx ends.
func (m *Member) leadFromHome(ctx context.Context, etcd *etcdplane.Server) error {
	for loop.NextTick(ctx, movingEvery) {
		if m.isHome() {
			continue
		}
		if to := m.knownRegions().NextLeader(m.peers.Records(), etcd.LocalMembers()); to != 0 {
			if err := etcd.HandOver(ctx, to); err != nil {
				m.logger.Debug("the control plane's leader has not moved to the home region; retrying", "error", err)
			}
		}
	}
	return nil
}

// watchRemoval returns control.ErrRemoved if this node's member was removed, and so were all the others that could have told it. It
// returns nil when ctx ends.
func (m *Member) watchRemoval(ctx context.Context, etcd *etcdplane.Server) error {
	for loop.NextTick(ctx, movingEvery) {
		if etcd.ReachesLeader() {
			continue
		}
		var urls []string
		for _, addr := range m.guard.knownAddrs(nil) {
			urls = append(urls, peerURL(addr))
		}
		for _, s := range m.peers.Records() {
			if url := peerURL(s.Addr); s.State != control.StoreGone && !slices.Contains(urls, url) {
				urls = append(urls, url)
			}
		}
		if etcd.WasRemoved(ctx, urls) {
			return control.ErrRemoved
		}
	}
	return nil
}
