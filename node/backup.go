package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/backup/export"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/split"
)

// newBackupSource lets the API and other nodes export the cluster's data.
func (n *Node) newBackupSource(c *core, r routingParts) *export.Source {
	source := &export.Source{
		ClusterID: n.dir.Ident().ClusterID, Version: Version, Snapshots: &export.Snapshots{Local: n.local},
		Control: &export.Control{Plane: c.plane}, History: &export.History{Records: c.plane, Now: n.local.Clock.Now},
		Peers: export.Peers{Addr: n.peers.Addr, HTTP: n.peers.Client}, Readers: r.gateway.ReadersOf,
		Hold: export.NewHolder(split.NewHold(c.plane)),
	}
	if n.cfg.clustered() {
		n.network.Mount(source.Snapshots.Handler())
	}
	c.writeOnce("record of encryption", func(ctx context.Context) error {
		return recovery.NoteEncryption(ctx, c.plane, n.keys.Enabled())
	})
	c.addLoop("backup snapshots", source.Snapshots.Run)
	c.addLoop("backup history", source.History.Run)
	c.addMetrics(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "carillon_backup_last_success_timestamp_seconds", Help: "Recovery point of the cluster's newest complete backup, or 0 if there is none.",
	}, func() float64 { return float64(source.LastMS()) / 1000 }))
	return source
}

// foundingRecordTimeout limits how long recordNewCluster delays a start.
const foundingRecordTimeout = 5 * time.Second

// recordNewCluster writes the record of encryption before a founding node's services run. Without it, the first backup or round of
// archiving would look like that of an earlier release.
func (n *Node) recordNewCluster(ctx context.Context, s *services) {
	if !s.levels.Forming() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, foundingRecordTimeout)
	defer cancel()
	_ = recovery.NoteEncryption(ctx, s.plane, n.keys.Enabled()) // newBackupSource's loop repeats it
}
