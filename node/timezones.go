package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/tzdata"
	"github.com/carillon-scheduler/carillon/node/expand"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

const (
	// zoneCheckEvery is how often the data's age is checked and its version compared with that of the other nodes.
	zoneCheckEvery = time.Minute
	// zoneWarnEvery is how often a warning is repeated.
	zoneWarnEvery = 24 * time.Hour
	// unreportedZoneVersion is built into the only release whose nodes do not report their version.
	unreportedZoneVersion = "2025c"
)

var descZoneData = prometheus.NewDesc("carillon_tzdata_info", "The version of this node's time zone data.", []string{"version"}, nil)

// timeZones holds a node's time zone data, and warns when the data is old or other nodes have another version. These are not
// alarms, because they are no failure of the node: the data ages by itself, and versions differ during every upgrade.
type timeZones struct {
	calendar *schedule.Calendar
	logger   *slog.Logger
	differs  atomic.Bool
	// The reminders belong to the goroutine that runs watch.
	staleReminder, differsReminder reminder
}

// loadTimeZones reads the data at path; if path is empty, the node uses the built-in data.
func loadTimeZones(path string, logger *slog.Logger) (*timeZones, error) {
	data, err := tzdata.Load(path, time.Now())
	if err != nil {
		return nil, fmt.Errorf("tzdata: %w", err)
	}
	if path != "" {
		logger.Info("time zone data loaded", "version", data.Version(), "path", path)
	}
	return &timeZones{calendar: schedule.NewCalendar(data), logger: logger}, nil
}

func (z *timeZones) version() string { return z.calendar.ZoneData().Version() }

func (z *timeZones) evaluator() expand.Evaluator {
	return expand.Evaluator{ZoneVersion: z.version(), Horizon: z.calendar.Horizon, Pass: z.calendar.Pass}
}

// isStale reports whether the data is more than a year old.
func (z *timeZones) isStale(nowMS int64) bool {
	return time.UnixMilli(nowMS).After(z.calendar.ZoneData().Released().AddDate(1, 0, 0))
}

// askPeers requests the status of all other nodes.
type askPeers func(context.Context, *clusterv1.NodeStatusRequest) []*clusterv1.NodeStatusResponse

// watch checks the data at once and then periodically, until ctx ends.
func (z *timeZones) watch(ctx context.Context, nowMS func() int64, ask askPeers) error {
	for running := true; running; running = awaitNext(ctx, zoneCheckEvery) {
		z.check(nowMS(), ask(ctx, &clusterv1.NodeStatusRequest{}))
	}
	return nil
}

func (z *timeZones) check(nowMS int64, peers []*clusterv1.NodeStatusResponse) {
	if z.staleReminder.isDue(z.isStale(nowMS), nowMS) {
		z.logger.Warn("the time zone data is more than a year old, so jobs may fire at the wrong local time; upgrade or use --tzdata",
			"version", z.version(), "released", z.calendar.ZoneData().Released().Format(time.DateOnly))
	}
	var others []string
	for _, p := range peers {
		if v := zoneVersionOf(p.GetNode()); v != "" && v != z.version() {
			others = append(others, p.GetNode().GetName()+" has "+v)
		}
	}
	slices.Sort(others)
	z.differs.Store(len(others) > 0)
	if z.differsReminder.isDue(len(others) > 0, nowMS) {
		z.logger.Warn("nodes have different time zone data; give all of them the newest, by an upgrade or with --tzdata",
			"version", z.version(), "others", named(others))
	}
}

func (z *timeZones) collect(out chan<- prometheus.Metric, nowMS int64) {
	out <- prometheus.MustNewConstMetric(descZoneData, prometheus.GaugeValue, 1, z.version())
	gauge(out, "carillon_tzdata_stale", "1 if this node's time zone data is more than a year old.", boolean(z.isStale(nowMS)))
	gauge(out, "carillon_tzdata_differs", "1 if another node has a different version of the time zone data.", boolean(z.differs.Load()))
}

// zoneVersionOf is the version of a node's time zone data, or empty if the node did not respond.
func zoneVersionOf(s *clusterv1.NodeStatus) string {
	if s.GetZoneVersion() == "" && s.GetStartedMs() != 0 {
		return unreportedZoneVersion
	}
	return s.GetZoneVersion()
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
