package bench

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestScaleMeasuresAHundredthATenthAndAll(t *testing.T) {
	for n, want := range map[int][]int{
		1: {1}, 10: {1, 10}, 100_000_000: {1_000_000, 10_000_000, 100_000_000},
	} {
		if got := scaleSizes(n); !slices.Equal(got, want) {
			t.Errorf("sizes on the way to %d: %v, want %v", n, got, want)
		}
	}
}

func TestScaleStartsWithTheShardsThatSplitsWouldProduce(t *testing.T) {
	for n, want := range map[int]int{1: 1, 5_000_000: 1, 5_000_001: 2, 100_000_000: 32, MaxN: 256} {
		if got := scaleShards(n); got != want {
			t.Errorf("%d jobs: %d shards, want %d", n, got, want)
		}
	}
}

func TestScaleRefusesAndKeepsADirectoryThatIsNotOfItsRun(t *testing.T) {
	for _, c := range []struct{ file, content, want string }{
		{"FORMAT", "1", "is not empty"},
		{progressFile, "{", "read " + progressFile},
		{progressFile, `{"flags": "--n 7"}`, "holds a run with --n 7"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, c.file), []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := measure(t, Config{Workload: "scale", N: 9, Dir: dir}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
		if entries, err := os.ReadDir(dir); len(entries) != 1 {
			t.Errorf("the directory now has %v (%v)", entries, err)
		}
	}
}

func TestInconsistentScaleProgressIsRefused(t *testing.T) {
	one := make([]Result, 1)
	for name, p := range map[string]scaleProgress{
		"no flags":       {Results: one},
		"no results":     {Flags: "--n 9"},
		"too many steps": {Flags: "--n 9", Results: one, Steps: scaleSteps + 1},
		"no store":       {Flags: "--n 9", Results: one, Pending: 9},
	} {
		if err := p.validate(t.TempDir(), 1); err == nil {
			t.Errorf("progress with %s was accepted", name)
		}
	}
	if err := (&scaleProgress{Flags: "--n 9", Results: one, Steps: scaleSteps}).validate(t.TempDir(), 1); err != nil {
		t.Errorf("a finished run was refused: %v", err)
	}
}

func TestSoakReportsEachPeriod(t *testing.T) {
	results, err := measureFake(t, faults{}, Config{Workload: "soak", N: 50, Interval: time.Second, For: 3 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	r := results[0]
	if *r.Occurrences != 150 || len(r.Periods) != 3 {
		t.Fatalf("%d occurrences in %d periods, want 150 in 3", *r.Occurrences, len(r.Periods))
	}
	for k, p := range r.Periods {
		if p.EndSeconds != float64(k+1) || p.LatenessMS == nil || p.ServerRSSMB == nil {
			t.Errorf("period %d: %+v", k, p)
		}
	}
}

func TestSoakMeasuresTheDiskOfItsOwnServer(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	results, err := measure(t, Config{Workload: "soak", N: fewJobs, Interval: time.Second, For: 4 * time.Second})
	if err != nil || results[0].Periods[0].DiskMB == nil {
		t.Errorf("%+v, %v", results, err)
	}
}
