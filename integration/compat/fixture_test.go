package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

func TestMain(m *testing.M) {
	defer testserver.RemoveBinaries()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// forEachRelease runs a subtest for the fixture of each release that has at least a level.
func forEachRelease(t *testing.T, fromLevel int, test func(*testing.T, *fixture)) {
	t.Parallel()
	dirs, err := filepath.Glob("testdata/*")
	if len(dirs) == 0 {
		t.Fatalf("no release is recorded (error: %v)", err)
	}
	for _, dir := range dirs {
		f, err := newFixture(dir)
		must(t, err)
		text, err := os.ReadFile(f.path(reportFile))
		must(t, err)
		f.Level = 1 // The report of 0.1.0 has no level.
		must(t, json.Unmarshal(text, &f.report))
		if f.Level >= fromLevel {
			t.Run(filepath.Base(dir), func(t *testing.T) {
				t.Parallel()
				test(t, f)
			})
		}
	}
}

// withCurrentBinary is forEachRelease for tests that start servers.
func withCurrentBinary(t *testing.T, fromLevel int, test func(*testing.T, *fixture)) {
	if testing.Short() {
		t.Skip("starts server processes")
	}
	forEachRelease(t, fromLevel, func(t *testing.T, f *fixture) {
		f.binary = testserver.Binary(t)
		test(t, f)
	})
}

func unpackFixture(t *testing.T, f *fixture, archive string) string {
	t.Helper()
	dir := t.TempDir()
	must(t, unpack(f.path(archive), dir))
	return dir
}

// expectWhole opens a data directory twice, because the first start may migrate it. The second start runs the pending work, at
// the last release's level or, with raise, at the newest.
func expectWhole(t *testing.T, f *fixture, archive string, raise bool, flags ...string) {
	t.Helper()
	dir := unpackFixture(t, f, archive)
	must(t, f.serve(t.Context(), dir, fixtureEnd, syscall.SIGTERM, func(s *server) {
		expectObservations(s, &f.report)
		// These routes are not in the schemas, so the list of routes does not cover them.
		for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
			if status := s.status(path); status != http.StatusOK {
				s.fail("GET %s: status %d", path, status)
			}
		}
	}, append(flags, keepLevel)...))

	want, levelFlag := bound.BaseLevel, keepLevel
	if raise {
		want, levelFlag = bound.MaxLevel, raiseLevel
	}
	must(t, f.serve(t.Context(), dir, fixtureEnd, syscall.SIGTERM, func(s *server) {
		awaitLevel(s, want)
		expectObservations(s, &f.report)
		expectDeliveries(s, f.Deliveries, runPendingWork(s, f.OpenLeases))
	}, append(flags, levelFlag)...))
}

// keepLevel keeps a server at bound.BaseLevel, and from raising its level in the middle of a slow test.
const keepLevel = "--raise-level-after=24h"

const raiseLevel = "--raise-level-after=1s"

func awaitLevel(s *server, want int) {
	s.await(fmt.Sprint("the level is ", want), func() bool { return level(s) == want })
}

// afterUpgrade runs a script on a release's data once the current binary has raised it to the newest level.
func afterUpgrade(t *testing.T, f *fixture, script func(*server), flags ...string) {
	t.Helper()
	must(t, f.serve(t.Context(), unpackFixture(t, f, stoppedArchive), fixtureEnd, syscall.SIGTERM, func(s *server) {
		awaitLevel(s, bound.MaxLevel)
		script(s)
	}, append(flags, raiseLevel)...))
}

func TestStoppedDirectoryOpensWholeAndRisesToTheNewestLevel(t *testing.T) {
	withCurrentBinary(t, 1, func(t *testing.T, f *fixture) { expectWhole(t, f, stoppedArchive, true) })
}

func TestKilledDirectoryOpensWhole(t *testing.T) {
	withCurrentBinary(t, 1, func(t *testing.T, f *fixture) { expectWhole(t, f, killedArchive, false) })
}

func TestEncryptedDirectoryOpensWhole(t *testing.T) {
	withCurrentBinary(t, 2, func(t *testing.T, f *fixture) {
		keyFlag, err := writeKey(t.TempDir())
		must(t, err)
		expectWhole(t, f, encryptedArchive, false, keyFlag)
	})
}

func expectRestored(t *testing.T, f *fixture, dir string) {
	t.Helper()
	must(t, f.serve(t.Context(), dir, fixtureEnd, syscall.SIGTERM, func(s *server) {
		expectDeliveries(s, f.RestoredDeliveries, runRestoredWork(s, &f.report))
	}, keepLevel))
}

func TestQuarantinedDirectoryOpensWhole(t *testing.T) {
	withCurrentBinary(t, 2, func(t *testing.T, f *fixture) { expectRestored(t, f, unpackFixture(t, f, restoredArchive)) })
}

func TestBackupRestoresWhole(t *testing.T) {
	withCurrentBinary(t, 2, func(t *testing.T, f *fixture) {
		keyFlag, err := writeKey(t.TempDir())
		must(t, err)
		for archive, flags := range map[string][]string{backupArchive: nil, encryptedBackupArchive: {keyFlag}} {
			t.Run(archive, func(t *testing.T) {
				from, dir := append(flags, "--from", unpackFixture(t, f, archive)), t.TempDir()
				must(t, f.run(t.Context(), append([]string{"backup", "verify"}, from...)...))
				must(t, f.restore(t.Context(), dir, from...))
				expectRestored(t, f, dir)
			})
		}
	})
}

// After two years all history has expired, but a pending one-shot job never does.
func TestPendingJobsRunAfterAnOutageOfYears(t *testing.T) {
	withCurrentBinary(t, 1, func(t *testing.T, f *fixture) {
		must(t, f.serve(t.Context(), unpackFixture(t, f, stoppedArchive), "2027-01-06T00:00:00Z", syscall.SIGTERM, func(s *server) {
			advance(s, "2027-01-06T00:00:01Z")
			want := []string{"acme/ready", "default/ready", "default/future", "default/held", "default/behind-pause", "default/retrying", "default/snoozed"}
			delivered := object{}
			s.await(fmt.Sprint("all of ", want, " have run"), func() bool {
				for _, lease := range claim(s, "mail", "frozen", "running", "audited") {
					deliver(s, delivered, lease)
					want = slices.DeleteFunc(want, func(job string) bool { return job == fmt.Sprint(lease["tenant"], "/", lease["jobId"]) })
				}
				return len(want) == 0
			})
		}, keepLevel))
	})
}

func TestLostAddedAndChangedValuesAreDifferences(t *testing.T) {
	want := object{"kept": object{"runs": "1"}, "lost": object{}, "changed": object{"attempts": []any{"1"}}}
	got := object{"kept": object{"runs": "1"}, "added": object{}, "changed": object{"attempts": []any{"1", "2"}, "paused": true}}
	var paths []string
	for _, diff := range differences("", want, got) {
		path, _, _ := strings.Cut(diff, ":")
		paths = append(paths, path)
	}
	if want := []string{"/added", "/changed/attempts", "/changed/paused", "/lost"}; !slices.Equal(paths, want) {
		t.Errorf("differences at %q, want %q", paths, want)
	}
}
