package node

import (
	"context"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/diskspace"
	"github.com/carillon-scheduler/carillon/node/internal/diskstall"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/store"
)

// AutomaticDiskReserve is the value of Config.DiskReserveBytes that reserves 2 % of the file system, at least 1 GiB and at most
// 8 GiB, but never more than a tenth of it.
const AutomaticDiskReserve = diskspace.AutomaticReserve

const maxDiskReserveBytes int64 = 1 << 44

// validateDiskReserve checks the range of DiskReserveBytes.
func (c *Config) validateDiskReserve() error {
	if c.DiskReserveBytes < AutomaticDiskReserve || c.DiskReserveBytes > maxDiskReserveBytes {
		return fmt.Errorf("disk-reserve-bytes: must be between 0 and %d (16 TiB), or -1 for automatic, got %d", maxDiskReserveBytes, c.DiskReserveBytes)
	}
	return nil
}

// assembleDiskWatcher connects the free space of the data directory to admission control, alarms and metrics.
func (n *Node) assembleDiskWatcher(s *services) {
	if n.cfg.InMemory {
		s.disk = func() diskspace.Status { return diskspace.Status{} }
		return
	}
	space := func() (free, total uint64, err error) { return store.DiskSpace(n.cfg.DataDir) }
	watcher := diskspace.NewWatcher(diskspace.Config{
		Dir: n.cfg.DataDir, Space: space, ReserveBytes: n.cfg.DiskReserveBytes,
		Changed: s.admission.SetBelowReserve, Alarms: s.alarms, Logger: n.logger,
	}, time.Now())
	s.disk = watcher.Status
	reclaimer := &diskspace.Reclaimer{Status: watcher.Status, Reclaim: n.local.Engine.Reclaim, Logger: n.logger}
	s.loops = append(s.loops, namedLoop{"disk space", watcher.Run}, namedLoop{"reclaim disk space", reclaimer.Run})
	s.collectors = append(s.collectors, &observe.DiskCollector{Watcher: watcher, Stalls: n.assembleStallDetector(s)})
}

// assembleStallDetector reports the stalls of the data directory's disk to the alarms and the cluster.
func (n *Node) assembleStallDetector(s *services) *diskstall.Detector {
	probe := n.dir.Probe()
	detector := &diskstall.Detector{
		Dir: n.cfg.DataDir, Probe: probe.Write, SyncAge: n.local.Host.SyncAge, Changed: s.stalls.SetOwn, Alarms: s.alarms, Logger: n.logger,
	}
	s.loops = append(s.loops, namedLoop{"disk stalls", func(ctx context.Context) error {
		defer probe.Close()
		return detector.Run(ctx)
	}})
	return detector
}
