package bench

import (
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestAllCapsItsRunsAndKeepsTheirRates(t *testing.T) {
	for _, p := range slices.Concat(plannedRuns, clusterRuns) {
		c := p.config(Config{Workload: All, N: 20_000})
		s := newSession(c, findWorkload(p.workload))
		if s.n > 20_000 {
			t.Errorf("%s: %d jobs", p.name, s.n)
		}
		want := newSession(p.config(Config{Workload: All}), findWorkload(p.workload))
		if s.span > 0 && s.n > 0 {
			got, planned := float64(s.n)/s.span.Seconds(), float64(want.n)/want.span.Seconds()
			if p.workload != "burst" && p.interval == 0 && (got < 0.9*planned || got > 1.1*planned) {
				t.Errorf("%s: %v jobs/s, planned are %v", p.name, got, planned)
			}
		}
	}
}

func TestAllUsesTheGoWorkerForDueAndBurst(t *testing.T) {
	for _, p := range slices.Concat(plannedRuns, clusterRuns) {
		if got, want := p.config(Config{Workload: All}).GoWorker, p.workload == "due" || p.workload == "burst"; got != want {
			t.Errorf("%s: GoWorker is %v, want %v", p.name, got, want)
		}
	}
}

func TestAllNamesTheGoWorkerInTheSettingsAndNotInTheVariant(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	for _, p := range plannedRuns {
		if !p.goWorker {
			continue
		}
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			results, err := p.run(t.Context(), Config{Binary: os.Args[0], N: fewJobs, Log: slog.New(slog.DiscardHandler), waits: &realWaits})
			if err != nil {
				t.Fatal(err)
			}
			if r := results[0]; r.Variant != "" || r.Settings["go-worker"] != "true" || r.LatenessMS == nil || r.Violations() > 0 {
				t.Errorf("%+v", r)
			}
		})
	}
}

func TestAllHasARowForEveryRunAndARunForEveryRow(t *testing.T) {
	check := func(runs []plannedRun, figures []figure) {
		for _, p := range runs {
			if !slices.ContainsFunc(figures, func(f figure) bool { return f.from == p.name }) {
				t.Errorf("run %q has no row", p.name)
			}
		}
		for _, f := range figures {
			if !slices.ContainsFunc(runs, func(p plannedRun) bool { return p.name == f.from }) {
				t.Errorf("row %q has no run", f.what)
			}
		}
	}
	check(plannedRuns, singleNodeFigures)
	check(clusterRuns, clusterFigures)
}

func TestAllPrintsFiguresAndMarksViolations(t *testing.T) {
	var out strings.Builder
	err := printFigures(&out, singleNodeFigures, map[string][]Result{
		"due": {{N: 20_000, JobsPerSecond: rounded(900), LatenessMS: &Quantiles{10, 2000, 3000}, CPUMicrosPerJob: rounded(500)}},
		"accept-one": {
			{Variant: "raw", JobsPerSecond: rounded(8000), Duplicates: 1, Lost: 2, Early: 3, Corrupt: 4},
			{Variant: "merged", JobsPerSecond: rounded(20_000)},
		},
	})
	want := `WHAT                                     MEASURED
20,000 jobs due at 16,667/s, Go worker   900/s, p50 10, p99 2,000, max 3,000 ms
  CPU per job, all processes             500 µs
accepted one by one, raw calls           8,000/s (VIOLATED: 1 duplicates, 2 lost, 3 early, 4 corrupt)
accepted one by one, through the client  20,000/s
`
	if err != nil || out.String() != want {
		t.Errorf("error %v, table:\n%swant:\n%s", err, &out, want)
	}
}
