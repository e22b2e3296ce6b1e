package observe

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/datadir"
)

// DiskCollector reports the last sample of the data directory's file system. It is safe for concurrent use.
type DiskCollector struct {
	Watcher *datadir.SpaceWatcher
	Stalls  *datadir.StallDetector
}

// Describe sends nothing, which makes this an unchecked collector. A file system of unknown size has no series about space.
func (*DiskCollector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values.
func (c *DiskCollector) Collect(out chan<- prometheus.Metric) {
	counter(out, "carillon_disk_stalled_seconds_total", "Time during which a write to the data directory had been pending for a second or more.",
		c.Stalls.StalledTime().Seconds())
	s := c.Watcher.Status()
	if s.Total == 0 {
		return
	}
	left := math.Inf(1)
	switch {
	case s.BelowReserve:
		left = 0
	case s.Filling:
		left = s.TimeLeft.Seconds()
	}
	gauge(out, "carillon_disk_free_bytes", "Bytes available on the data directory's file system.", float64(s.Free))
	gauge(out, "carillon_disk_size_bytes", "Size of the data directory's file system.", float64(s.Total))
	gauge(out, "carillon_disk_reserve_bytes", "Free space below which new work is rejected.", float64(s.Reserve))
	gauge(out, "carillon_disk_forecast_seconds", "Time until the free space is forecast to reach the reserve; +Inf if it is not.", left)
}
