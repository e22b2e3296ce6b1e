package observe

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/cron/tzdata"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

const (
	// zoneCheckEvery is how often the data's age is checked and its version compared with that of the other nodes.
	zoneCheckEvery = time.Minute
	// zoneWarnEvery is how often a warning is repeated.
	zoneWarnEvery = 24 * time.Hour
)

var descZoneData = prometheus.NewDesc("carillon_tzdata_info", "The version of this node's time zone data.", []string{"version"}, nil)

// TimeZones holds a node's time zone data, and warns when the data is old or other nodes have another version. These are not
// alarms, because they are not failures of the node: the data ages by itself, and versions differ during every upgrade.
type TimeZones struct {
	calendar *schedule.Calendar
	logger   *slog.Logger
	differs  atomic.Bool
	// The reminders belong to the goroutine that runs Watch.
	staleReminder, differsReminder reminder
}

// LoadTimeZones reads the data at path; if path is empty, the node uses the built-in data.
func LoadTimeZones(path string, logger *slog.Logger) (*TimeZones, error) {
	data, err := tzdata.Load(path, time.Now())
	if err != nil {
		return nil, fmt.Errorf("tzdata: %w", err)
	}
	if path != "" {
		logger.Info("time zone data loaded", "version", data.Version(), "path", path)
	}
	return &TimeZones{calendar: schedule.NewCalendar(data), logger: logger}, nil
}

// Calendar evaluates cron schedules with this data.
func (z *TimeZones) Calendar() *schedule.Calendar { return z.calendar }

// Version is the IANA release, such as 2026f.
func (z *TimeZones) Version() string { return z.calendar.ZoneData().Version() }

// Evaluator is the calendar in the form that the expander needs.
func (z *TimeZones) Evaluator() expand.Evaluator {
	return expand.Evaluator{ZoneVersion: z.Version(), Horizon: z.calendar.Horizon, Pass: z.calendar.Pass}
}

// IsStale reports whether the data is more than a year old.
func (z *TimeZones) IsStale(nowMS int64) bool {
	return time.UnixMilli(nowMS).After(z.calendar.ZoneData().Released().AddDate(1, 0, 0))
}

// askPeers requests the status of all other nodes.
type askPeers func(context.Context, *clusterv1.NodeStatusRequest) []*clusterv1.NodeStatusResponse

// Watch checks the data at once and then periodically, until ctx ends.
func (z *TimeZones) Watch(ctx context.Context, nowMS func() int64, ask askPeers) error {
	for running := true; running; running = loop.NextTick(ctx, zoneCheckEvery) {
		z.check(nowMS(), ask(ctx, &clusterv1.NodeStatusRequest{}))
	}
	return nil
}

func (z *TimeZones) check(nowMS int64, peers []*clusterv1.NodeStatusResponse) {
	if z.staleReminder.isDue(z.IsStale(nowMS), nowMS) {
		z.logger.Warn("the time zone data is more than a year old, so jobs may fire at the wrong local time; upgrade or use --tzdata",
			"version", z.Version(), "released", z.calendar.ZoneData().Released().Format(time.DateOnly))
	}
	var others []string
	for _, p := range peers {
		if v := admin.ZoneVersionOf(p.GetNode()); v != "" && v != z.Version() {
			others = append(others, p.GetNode().GetName()+" has "+v)
		}
	}
	slices.Sort(others)
	z.differs.Store(len(others) > 0)
	if z.differsReminder.isDue(len(others) > 0, nowMS) {
		z.logger.Warn("nodes have different time zone data; give all of them the newest, by an upgrade or with --tzdata",
			"version", z.Version(), "others", alarm.Join(others))
	}
}

func (z *TimeZones) collect(out chan<- prometheus.Metric, nowMS int64) {
	out <- prometheus.MustNewConstMetric(descZoneData, prometheus.GaugeValue, 1, z.Version())
	gauge(out, "carillon_tzdata_stale", "1 if this node's time zone data is more than a year old.", boolean(z.IsStale(nowMS)))
	gauge(out, "carillon_tzdata_differs", "1 if another node has a different version of the time zone data.", boolean(z.differs.Load()))
}

// reminder paces a warning: it is due when its condition begins, and then every zoneWarnEvery.
type reminder struct{ nextMS int64 }

func (r *reminder) isDue(condition bool, nowMS int64) bool {
	switch {
	case !condition:
		r.nextMS = 0
	case nowMS >= r.nextMS:
		r.nextMS = nowMS + zoneWarnEvery.Milliseconds()
		return true
	}
	return false
}
