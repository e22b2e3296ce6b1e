package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/cron/tzdata"
)

// patchedVersion sorts after the built-in version, whichever that is.
var patchedVersion = cron.ZoneVersion() + "-1"

// berlinAsLondon writes time zone data in which Berlin's clocks are an hour behind the built-in ones.
func berlinAsLondon(t *testing.T, version string) (path string) {
	t.Helper()
	r, err := tzdata.Read("../cron/zoneinfo.zip")
	if err != nil {
		t.Fatal(err)
	}
	r.Version, r.Files["Europe/Berlin"] = version, r.Files["Europe/London"]
	data, err := r.Zip()
	if err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(t.TempDir(), "zoneinfo.zip")
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func wantText(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%q is missing from:\n%s", part, got)
		}
	}
}

func (s *server) awaitZoneChange(id string) {
	s.t.Helper()
	if !poll(func() bool { return strings.Contains(s.cli("schedule", "zone-changes"), id) }) {
		s.t.Fatalf("job %s has not moved to the new rules\n%s", id, s.log)
	}
}

func TestSuppliedZoneDataMovesStoredJobs(t *testing.T) {
	parallel(t)
	day := time.Date(2026, 1, 15, 0, 0, 0, 0, time.UTC)
	s := startVirtual(t, day)
	s.cli("jobs", "create", "--id", "report", "--cron", "0 9 * * *", "--zone", "Europe/Berlin")
	s.advance(day.Add(8*time.Hour + 30*time.Minute))
	s.stop()
	s.args = append(s.args, "--tzdata", berlinAsLondon(t, patchedVersion))
	s.start()
	s.awaitZoneChange("report")
	s.wantClean(4, 1)

	end := day.Add(48 * time.Hour)
	s.advance(end)
	s.wantFates("report", end, "01-15 08:00 fired; 01-16 09:00 fired")
	wantText(t, s.cli("schedule", "preview", "--cron", "0 9 * * *", "--zone", "Europe/Berlin"), patchedVersion, "2026-01-17T09:00:00Z")
	if s.metric(`carillon_tzdata_info{version="`+patchedVersion+`"}`) != 1 || s.metric("carillon_tzdata_stale") != 0 {
		t.Error("the metrics do not show current data")
	}
}

func TestOldZoneDataIsReported(t *testing.T) {
	parallel(t)
	s := startVirtual(t, cron.BuiltinZoneData().Released().AddDate(1, 0, 1))
	wantText(t, s.cli("cluster", "status"), cron.ZoneVersion()+" (more than a year old); upgrade or use serve --tzdata")
	if s.metric("carillon_tzdata_stale") != 1 {
		t.Error("the metric does not show old data")
	}
	s.stop()
	wantText(t, s.log.String(), "the time zone data is more than a year old")
}

func TestOlderZoneDataStopsTheStartBeforeAnyWrite(t *testing.T) {
	parallel(t)
	dir := filepath.Join(t.TempDir(), "data")
	out := fails(t, 1, "serve", "--data", dir, "--listen", "127.0.0.1:0", "--tzdata", berlinAsLondon(t, "2025c"))
	wantText(t, out, "2025c is older than the built-in "+cron.ZoneVersion())
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the data directory was created: %v", err)
	}
}

func TestClusterStatusShowsDifferingZoneData(t *testing.T) {
	parallel(t)
	f := newFleet(t, 3, "--shards", "2")
	f.nodes[2].args = append(f.nodes[2].args, "--tzdata", berlinAsLondon(t, patchedVersion))
	for _, s := range f.nodes {
		s.launch()
	}
	f.awaitReady()
	f.nodes[0].awaitStatus("all nodes respond", whole)
	wantText(t, f.nodes[0].cli("cluster", "status"), cron.ZoneVersion()+" on n1, n2", patchedVersion+" on n3", "give all nodes the newest")
}
