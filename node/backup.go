package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/split"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/export"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleBackup lets the API and other nodes export the cluster's data.
func (n *Node) assembleBackup(s *services, options *rpc.Options) {
	source := &export.Source{
		ClusterID: n.dir.Ident().ClusterID, Version: Version, Snapshots: &export.Snapshots{Local: n.local},
		Control: &export.Control{Plane: s.plane.(recovery.Reader)}, History: &export.History{Records: s.records, Now: n.local.Clock.Now},
		Peers: export.Peers{Addr: n.peers.Addr, HTTP: n.peers.Client}, Readers: s.gateway.ReadersOf,
		Hold: export.NewHolder(split.NewHold(s.records)),
	}
	if n.cfg.clustered() {
		n.network.Mount(source.Snapshots.Handler())
	}
	options.Backups = source
	s.writeOnce("record of encryption", func(ctx context.Context) error {
		for !s.levels.Reached(recovery.ClusterSettingsLevel) {
			if err := loop.Sleep(ctx, time.Second); err != nil {
				return err
			}
		}
		return recovery.NoteEncryption(ctx, s.records, n.keys.Enabled())
	})
	s.loops = append(s.loops, namedLoop{"backup snapshots", source.Snapshots.Run}, namedLoop{"backup history", source.History.Run})
	s.collectors = append(s.collectors, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "carillon_backup_last_success_timestamp_seconds", Help: "Recovery point of the cluster's newest complete backup, or 0 if there is none.",
	}, func() float64 { return float64(source.LastMS()) / 1000 }))
}

// foundingRecordTimeout limits how long recordNewCluster delays a start.
const foundingRecordTimeout = 5 * time.Second

// recordNewCluster writes the record of encryption before a founding node's services run. Without it, the first backup or round of
// archiving would look like that of an earlier release. A new cluster has no upgrade to roll back, so this need not wait for its shards.
func (n *Node) recordNewCluster(ctx context.Context, s *services) {
	if !s.levels.Forming() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, foundingRecordTimeout)
	defer cancel()
	if stores, err := s.plane.Stores(ctx); err == nil && control.CommonLevel(stores) >= recovery.ClusterSettingsLevel {
		_ = recovery.NoteEncryption(ctx, s.records, n.keys.Enabled()) // assembleBackup's loop repeats it
	}
}

// writeOnce repeats a write to the control plane in the background until it succeeds. An outage there has its own alarm.
func (s *services) writeOnce(name string, write func(context.Context) error) {
	s.loops = append(s.loops, namedLoop{name, func(ctx context.Context) error {
		for write(ctx) != nil {
			if loop.Sleep(ctx, time.Second) != nil {
				break
			}
		}
		return nil
	}})
}
