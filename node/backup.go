package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/split"
	"github.com/carillon-scheduler/carillon/node/internal/export"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleBackup lets the API and other nodes export the cluster's data.
func (n *Node) assembleBackup(s *services, options *rpc.Options) {
	source := &export.Source{
		ClusterID: n.dir.Ident().ClusterID, Version: Version, Snapshots: &export.Snapshots{Local: n.local},
		Control: &export.Control{Plane: s.plane.(export.Plane)}, History: &export.History{Records: s.records, Now: n.local.Clock.Now},
		Peers: export.Peers{Addr: n.peers.Addr, HTTP: n.peers.Client}, Readers: s.gateway.ReadersOf,
		Hold: export.NewHolder(split.NewHold(s.records)),
	}
	if n.cfg.clustered() {
		n.network.Mount(source.Snapshots.Handler())
	}
	options.Backups = source
	s.loops = append(s.loops, namedLoop{"backup snapshots", source.Snapshots.Run}, namedLoop{"backup history", source.History.Run})
	s.collectors = append(s.collectors, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "carillon_backup_last_success_timestamp_seconds", Help: "Recovery point of the cluster's newest complete backup, or 0 if there is none.",
	}, func() float64 { return float64(source.LastMS()) / 1000 }))
}
