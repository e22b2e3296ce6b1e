package archiver

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Status describes the cluster's archive, as far as this node knows. It never blocks.
func (a *Archiver) Status() *backend.ArchiveStatus { return a.monitor.status() }

// Collectors returns the archive's metrics.
func (a *Archiver) Collectors() []prometheus.Collector {
	s := a.shared
	gauge := func(name, help string, value func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	counter := func(name, help string, value func() uint64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(value()) })
	}
	return []prometheus.Collector{
		gauge("carillon_archive_recovery_point_timestamp_seconds", "Newest time that the cluster's archive can restore, or 0 if there is none.",
			func() float64 { return float64(s.ledger.recoveryPoint(s.Local.Map.Shards())) / 1000 }),
		gauge("carillon_archive_held_log_bytes", "Size of the log entries that this node keeps because they are not archived yet.",
			func() float64 { return float64(s.heldBytes()) }),
		counter("carillon_archive_uploaded_bytes_total", "Size of the segments and bases that this node has uploaded.", s.uploadedBytes.Load),
		counter("carillon_archive_errors_total", "Failed attempts to archive or to prune.", s.failures.count.Load),
		counter("carillon_archive_dropped_holds_total", "Times that this node stopped keeping a shard's log for the archive.",
			func() uint64 { return s.Local.Host.Counters().HoldsDropped }),
	}
}
