package node

import (
	"context"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/backup/archiver"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// These limit the rounds of archiving when a node stops: before it hands over its shards, which jobs wait for, and at the end.
const (
	handOverFlushTimeout = time.Second
	lastFlushTimeout     = 3 * time.Second
)

// archiveParts are the functions of the archiver that other parts call. They also work on a node without an archive.
type archiveParts struct {
	mayRetire func(parent uint32) bool
	flush     func(context.Context)
	status    func() *backend.ArchiveStatus
}

// withoutArchiver returns the parts for a node that archives nothing.
func withoutArchiver(status func() *backend.ArchiveStatus) archiveParts {
	return archiveParts{mayRetire: func(uint32) bool { return true }, flush: func(context.Context) {}, status: status}
}

// newArchive creates the archiver, if the node has an archive, and keeps the cluster aware of whether it should.
func (n *Node) newArchive(c *core, r routingParts, disk func() datadir.SpaceStatus) (archiveParts, error) {
	cfg := n.cfg.Archive.withDefaults()
	remember := func(location string) {
		c.writeOnce("record of the archive", func(ctx context.Context) error { return recovery.SetArchiving(ctx, c.plane, location) })
	}
	switch {
	case cfg.Off:
		remember("")
		return withoutArchiver(nil), nil
	case cfg.To == "":
		reminder := &archiver.Reminder{Node: n.cfg.Name, Records: c.plane, Alarms: c.alarms}
		c.addLoop("archive reminder", reminder.Run)
		c.addMetrics(reminder)
		return withoutArchiver(reminder.Status), nil
	}
	location, err := cfg.location(nil)
	if err != nil {
		return archiveParts{}, fmt.Errorf("archive-to: %w", err)
	}
	remember(location.String())
	keys, err := cfg.keys()
	if err != nil {
		return archiveParts{}, fmt.Errorf("archive-recipient: %w", err)
	}
	a, err := archiver.New(archiver.Config{
		OpenLocation: cfg.location, Keys: keys, Every: cfg.Every, BaseEvery: cfg.BaseEvery, Retention: cfg.Retention,
		Node: n.cfg.Name, ClusterID: n.dir.Ident().ClusterID, Version: Version, Clustered: n.cfg.clustered(),
		IsClockVirtual: !n.cfg.VirtualClock.IsZero(),
		Local:          n.local, Peers: n.peers, Gossip: r.gossip, Alarms: c.alarms, Logger: n.logger,
		Plane:        c.plane.(*etcdplane.Etcd), // a node in memory has no archive
		IsController: n.isController(r),
		IsDiskLow:    func() bool { return disk().BelowReserve },
	})
	if err != nil {
		return archiveParts{}, fmt.Errorf("archive-to: %w", err)
	}
	c.addLoop("archive", a.Run)
	c.addMetrics(a.Collectors()...)
	return archiveParts{mayRetire: a.MayRetire, flush: a.Flush, status: a.Status}, nil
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
		s.archive.flush(ctx)
	}
}
