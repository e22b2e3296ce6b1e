package archiver

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const remindEvery = 5 * time.Second

// Reminder takes the Archiver's place on a node without --archive-to. While the cluster is meant to archive, it keeps the archive's status,
// alarm and recovery point metric from vanishing. It is a prometheus.Collector, and is safe for concurrent use.
type Reminder struct {
	Node    string
	Records control.RecordReader
	Alarms  *alarm.Board

	status atomic.Pointer[backend.ArchiveStatus]
}

// Run follows the control plane until ctx ends.
func (r *Reminder) Run(ctx context.Context) error {
	for running := true; running; running = loop.NextTick(ctx, remindEvery) {
		switch location, err := recovery.GetArchiving(ctx, r.Records); {
		case err != nil: // an outage of the control plane has its own alarm
		case location == "":
			r.status.Store(nil)
			r.Alarms.Set(behindAlarm, false, "")
		default:
			problem := fmt.Sprintf("node %s: it runs without --archive-to, but the cluster is meant to archive to %s; "+
				"restart every node with the archive's settings, or with --archive-off to end the continuous backup", r.Node, location)
			r.status.Store(&backend.ArchiveStatus{Location: location, Problem: problem})
			r.Alarms.Set(behindAlarm, true, problem)
		}
	}
	return nil
}

// Status returns nil unless the cluster is meant to archive. The caller must not modify the result.
func (r *Reminder) Status() *backend.ArchiveStatus { return r.status.Load() }

// Describe sends nothing, which makes this an unchecked collector.
func (*Reminder) Describe(chan<- *prometheus.Desc) {}

// Collect reports that there is no recovery point, if the cluster is meant to have one.
func (r *Reminder) Collect(out chan<- prometheus.Metric) {
	if r.Status() != nil {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc("carillon_archive_recovery_point_timestamp_seconds",
			"Newest time that the cluster's archive can restore, or 0 if there is none.", nil, nil), prometheus.GaugeValue, 0)
	}
}
