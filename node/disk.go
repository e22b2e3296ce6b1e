package node

import (
	"context"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// AutomaticDiskReserve is the value of Config.DiskReserveBytes that reserves 2 % of the file system, at least 1 GiB and at most
// 8 GiB, but never more than a tenth of it.
const AutomaticDiskReserve = datadir.AutomaticReserve

const maxDiskReserveBytes int64 = 1 << 44

// validateDiskReserve checks the range of DiskReserveBytes.
func (c *Config) validateDiskReserve() error {
	if c.DiskReserveBytes < AutomaticDiskReserve || c.DiskReserveBytes > maxDiskReserveBytes {
		return fmt.Errorf("disk-reserve-bytes: must be between 0 and %d (16 TiB), or -1 for automatic, got %d", maxDiskReserveBytes, c.DiskReserveBytes)
	}
	return nil
}

// newDiskWatcher connects the free space of the data directory to admission control, alarms and metrics. It returns a function that
// reports the latest measurement.
func (n *Node) newDiskWatcher(c *core, r routingParts, m maintenanceParts, host *replica.Host) func() datadir.SpaceStatus {
	if n.cfg.InMemory {
		return func() datadir.SpaceStatus { return datadir.SpaceStatus{} }
	}
	space := func() (free, total uint64, err error) { return store.DiskSpace(n.cfg.DataDir) }
	watcher := datadir.NewSpaceWatcher(datadir.SpaceConfig{
		Dir: n.cfg.DataDir, Space: space, ReserveBytes: n.cfg.DiskReserveBytes,
		Changed: m.admission.SetBelowReserve, Alarms: c.alarms, Logger: n.logger,
	}, time.Now())
	reclaimer := &datadir.Reclaimer{Status: watcher.Status, Reclaim: n.local.Engine.Reclaim, Logger: n.logger}
	c.addLoop("disk space", watcher.Run)
	c.addLoop("reclaim disk space", reclaimer.Run)
	c.addMetrics(&observe.DiskCollector{Watcher: watcher, Stalls: n.newStallDetector(c, r, host)})
	return watcher.Status
}

// newStallDetector reports the stalls of the data directory's disk to the alarms and the cluster.
func (n *Node) newStallDetector(c *core, r routingParts, host *replica.Host) *datadir.StallDetector {
	probe := n.dir.Probe()
	detector := &datadir.StallDetector{
		Dir: n.cfg.DataDir, Probe: probe.Write, SyncAge: host.SyncAge, Changed: r.stalls.SetOwn, Alarms: c.alarms, Logger: n.logger,
	}
	c.addLoop("disk stalls", func(ctx context.Context) error {
		defer probe.Close()
		return detector.Run(ctx)
	})
	return detector
}
