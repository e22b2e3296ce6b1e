package observe

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

func TestOldOrDifferingZoneDataIsLoggedAtOnceAndThenDaily(t *testing.T) {
	var log strings.Builder
	zones, err := LoadTimeZones("", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	same := &clusterv1.NodeStatus{Name: "n2", StartedMs: 1, ZoneVersion: cron.ZoneVersion()}
	unreachable, earlierRelease := &clusterv1.NodeStatus{Name: "n2"}, &clusterv1.NodeStatus{Name: "n2", StartedMs: 1}
	oneYear := cron.BuiltinZoneData().Released().AddDate(1, 0, 0)
	for i, step := range []struct {
		after   time.Duration
		peer    *clusterv1.NodeStatus
		logs    string
		differs bool
	}{
		{-72 * time.Hour, same, "", false},
		{-72 * time.Hour, unreachable, "", false},
		{-72 * time.Hour, earlierRelease, "n2 has 2025c", true},
		{-49 * time.Hour, earlierRelease, "", true},
		{-48 * time.Hour, earlierRelease, "n2 has 2025c", true},
		{0, same, "", false},
		{time.Millisecond, same, "more than a year old", false},
		{24 * time.Hour, same, "", false},
		{25 * time.Hour, same, "more than a year old", false},
	} {
		log.Reset()
		zones.check(oneYear.Add(step.after).UnixMilli(), []*clusterv1.NodeStatusResponse{{Node: step.peer}})
		if got := log.String(); !strings.Contains(got, step.logs) || (got == "") != (step.logs == "") || zones.differs.Load() != step.differs {
			t.Errorf("step %d: logged %q, want %q; differs is %t", i, got, step.logs, zones.differs.Load())
		}
	}
}
