package node

import (
	"context"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/internal/archive"
	"github.com/carillon-scheduler/carillon/node/internal/archiver"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/internal/restore"
)

// These limit the rounds of archiving when a node stops: before it hands over its shards, which jobs wait for, and at the end.
const (
	handOverFlushTimeout = time.Second
	lastFlushTimeout     = 3 * time.Second
)

// assembleArchive creates the archiver, if the node has an archive, and keeps the cluster aware of whether it should.
func (n *Node) assembleArchive(s *services) error {
	s.mayRetire, s.flushArchive = func(uint32) bool { return true }, func(context.Context) {}
	cfg := n.cfg.Archive.withDefaults()
	remember := func(location string) {
		s.writeOnce("record of the archive", func(ctx context.Context) error { return recovery.SetArchiving(ctx, s.records, location) })
	}
	switch {
	case cfg.Off:
		remember("")
		return nil
	case cfg.To == "":
		r := &archiver.Reminder{Node: n.cfg.Name, Records: s.records, Alarms: s.alarms}
		s.status.Archive, s.loops, s.collectors = r.Status, append(s.loops, namedLoop{"archive reminder", r.Run}), append(s.collectors, r)
		return nil
	}
	location, err := cfg.location(nil)
	if err != nil {
		return fmt.Errorf("archive-to: %w", err)
	}
	remember(location.String())
	keys, err := cfg.keys()
	if err != nil {
		return fmt.Errorf("archive-recipient: %w", err)
	}
	a, err := archiver.New(archiver.Config{
		OpenLocation: cfg.location, Keys: keys, Every: cfg.Every, BaseEvery: cfg.BaseEvery, Retention: cfg.Retention,
		Node: n.cfg.Name, ClusterID: n.dir.Ident().ClusterID, Version: Version, Clustered: n.cfg.clustered(),
		IsClockVirtual: !n.cfg.VirtualClock.IsZero(),
		Local:          n.local, Plane: s.plane.(archiver.Plane), Peers: n.peers, Gossip: s.gossip, Alarms: s.alarms, Logger: n.logger,
		IsController: func() bool { return !n.cfg.clustered() || s.controller.Active() },
		IsDiskLow:    func() bool { return s.disk().BelowReserve },
	})
	if err != nil {
		return fmt.Errorf("archive-to: %w", err)
	}
	s.mayRetire, s.flushArchive, s.status.Archive = a.MayRetire, a.Flush, a.Status
	s.loops, s.collectors = append(s.loops, namedLoop{"archive", a.Run}), append(s.collectors, a.Collectors()...)
	return nil
}

// latestMS returns the time that 'backup restore --at latest' would choose. It needs no key.
func (a Archive) latestMS(ctx context.Context) (int64, error) {
	if a.To == "" {
		return 0, failover.ErrNoArchive
	}
	ignore := func(string, ...any) {}
	location, err := a.location(ignore)
	if err != nil {
		return 0, err
	}
	found, err := archive.OpenContinuous(ctx, location, archive.Keys{})
	if err != nil {
		return 0, err
	}
	point, err := restore.Find(ctx, restore.Request{Archive: found, Warnf: ignore}, "")
	if err != nil {
		return 0, err
	}
	return point.Plan.TimeMS, nil
}

// flushArchive archives what has been acknowledged since the last round.
func (n *Node) flushArchive(timeout time.Duration) {
	if s := n.live.Load(); s != nil && n.reopening.Err() == nil { // a failover ends the history
		ctx, cancel := context.WithTimeout(n.work.Context(), min(timeout, n.cfg.ShutdownTimeout/5))
		defer cancel()
		s.flushArchive(ctx)
	}
}
