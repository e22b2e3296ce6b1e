package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/cli/bench"
)

// model stands in for two servers, which run jobs on time up to their capacity.
type model struct {
	capacity capacity
	// alter, if set, changes the result of a run or makes it fail. Runs are numbered from 0, including the probes.
	alter func(run int, r *bench.Result) error
	runs  []bench.Config
}

var binaryNames = []string{release: "old", checkout: "new"}

func (m *model) measure(_ context.Context, c bench.Config) (*bench.Result, error) {
	m.runs = append(m.runs, c)
	if err := c.Validate(); err != nil {
		return nil, err
	}
	rate, lateness := m.capacity[slices.Index(binaryNames, filepath.Base(c.Binary))], 20.0
	if c.For != 0 {
		rate = min(rate, offeredRate(c))
		lateness += 1000 * (float64(executions(c))/rate - c.For.Seconds())
	}
	r := &bench.Result{JobsPerSecond: &rate, ServerCPUMicrosPerJob: new(50.0), ServerPeakRSSMB: new(500.0),
		LatenessMS: &bench.Quantiles{P99: lateness, Max: 2 * lateness}, RoundTripMS: &bench.Quantiles{P99: 40}}
	if m.alter == nil {
		return r, nil
	}
	return r, m.alter(len(m.runs)-1, r)
}

// outcome is what the command printed and returned.
type outcome struct {
	t              *testing.T
	status         int
	stdout, stderr string
}

func (m *model) compare(ctx context.Context, t *testing.T, args string) outcome {
	t.Helper()
	t.Chdir(t.TempDir())
	for _, name := range binaryNames {
		if err := os.WriteFile(name, nil, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	var stdout, stderr strings.Builder
	status := run(ctx, strings.Fields("-release old -release-name 0.3.0 -checkout new "+args), m.measure, &stdout, &stderr)
	return outcome{t, status, stdout.String(), stderr.String()}
}

// expect checks the exit status, and that standard output contains each text. It ignores the padding of cells.
func (o outcome) expect(status int, texts ...string) {
	o.t.Helper()
	if o.status != status {
		o.t.Errorf("exit status %d, want %d:\n%s", o.status, status, o.stderr)
	}
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(o.stdout), " "), text) {
			o.t.Errorf("the output lacks %q:\n%s", text, o.stdout)
		}
	}
}

func TestASlowerCheckoutIsMarkedButDoesNotFail(t *testing.T) {
	m := &model{capacity: capacity{40_000, 20_000}}
	m.compare(t.Context(), t, "").expect(0,
		"| row | figure | 0.3.0 | checkout | ratio | |",
		"| interval-on-time | jobs/s | 8,000 | 8,000 | 1.00 | |",
		"| interval-behind | jobs/s | 40,000 | 20,000 | 0.50 | WORSE |",
		"| caller | p99 round trip, ms | 40.0 | 40.0 | 1.00 | |",
		"interval-behind: `carillon bench recurring --nodes 1 --shards 1 -n 384000 --interval 6s --for 18s`")
}

func TestServersAlternateAtTheSameSizesAfterOneCalibration(t *testing.T) {
	m := &model{capacity: capacity{40_000, 20_000}}
	m.compare(t.Context(), t, "-rows interval-on-time,interval-behind -runs 2").expect(0)
	var got []string
	for _, c := range m.runs {
		got = append(got, fmt.Sprint(filepath.Base(c.Binary), " ", c.N))
	}
	want := "old 100000, new 100000, old 24000, new 24000, old 24000, new 24000, old 384000, new 384000, old 384000, new 384000"
	if strings.Join(got, ", ") != want {
		t.Errorf("runs: %q, want %s", got, want)
	}
}

func TestCalibrationGivesEveryRowItsLoadOnAnyMachine(t *testing.T) {
	for _, c := range []capacity{{3_000, 1_500}, {23_000, 11_000}, {20_000, 55_000}, {400_000, 90_000}} {
		got := (&model{capacity: c}).compare(t.Context(), t, "-rows all -runs 1")
		got.expect(0, "| outage | latest job, ms |")
		if strings.Contains(got.stdout, "Notices") || strings.Count(got.stdout, "| jobs/s") != 16 {
			t.Errorf("capacity %v: want 16 rows and no notices:\n%s", c, got.stdout)
		}
		for line := range strings.Lines(got.stdout) {
			if utf8.RuneCountInString(line) > 140 {
				t.Errorf("wider than 140 columns: %s", line)
			}
		}
	}
}

func TestABacklogHasALeastSizeOnASlowMachine(t *testing.T) {
	m := &model{capacity: capacity{5_000, 5_000}}
	m.compare(t.Context(), t, "-rows cron-behind,one-shot-behind").expect(0, "-n 200000 --interval 6s", "-n 1000000 --for 1s")
}

func TestCalibrationFailsIfAServerKeepsUpWithEveryProbe(t *testing.T) {
	m := &model{capacity: capacity{1e9, 1e9}}
	m.compare(t.Context(), t, "-rows cron-behind,caller").expect(1, "cron-behind FAILED", "| caller | jobs/s |")
}

func TestARunWithTheWrongLoadGetsANotice(t *testing.T) {
	for row, want := range map[string]string{
		"cron-behind":  "cron-behind: checkout was NOT BEHIND in 1 of 3 runs.",
		"cron-on-time": "cron-on-time: checkout was NOT ON TIME in 1 of 3 runs.",
		"outage":       "outage: checkout did NOT CATCH UP before the load ended in 1 of 3 runs.",
	} {
		m := &model{capacity: capacity{25_000, 25_000}, alter: func(run int, r *bench.Result) error {
			if run == 3 { // the checkout's first, after two probes
				r.JobsPerSecond, r.LatenessMS.P99, r.RecoverySeconds = new(39_000.0), 1001, new(90.0)
			}
			return nil
		}}
		m.compare(t.Context(), t, "-rows "+row).expect(0, "Notices: - "+want+" Sizes:")
	}
}

func TestAViolationInAnyRunFailsTheComparison(t *testing.T) {
	violation := fmt.Errorf("%w: 0 duplicates, 1 lost, 0 early", bench.ErrViolated)
	for failing, want := range map[int]string{0: "calibrate 0.3.0", 2: "run 1 of 0.3.0", 7: "run 3 of checkout"} {
		m := &model{capacity: typicalCapacity, alter: func(run int, _ *bench.Result) error {
			if run == failing {
				return violation
			}
			return nil
		}}
		got := m.compare(t.Context(), t, "-rows cron-behind,caller")
		got.expect(1, "cron-behind FAILED", "| caller | jobs/s |")
		if !strings.Contains(got.stderr, "compare: cron-behind: "+want+": "+violation.Error()) {
			t.Errorf("want the violation in %s:\n%s", want, got.stderr)
		}
	}
}

func TestAnInterruptStopsTheRunsAndPrintsWhatWasMeasured(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	m := &model{capacity: typicalCapacity, alter: func(run int, _ *bench.Result) error {
		if run == 4 {
			interrupt()
		}
		return ctx.Err()
	}}
	got := m.compare(ctx, t, "")
	got.expect(1, "| interval-on-time | jobs/s |")
	if len(m.runs) != 5 || strings.Contains(got.stdout, "FAILED") || !strings.HasSuffix(got.stderr, "compare: interrupted\n") {
		t.Errorf("%d runs:\n%s%s", len(m.runs), got.stdout, got.stderr)
	}
}

func TestQuickRunsAreTinyAndNotCalibrated(t *testing.T) {
	m := &model{capacity: typicalCapacity}
	m.compare(t.Context(), t, "-quick -rows all -runs 1").expect(0)
	if len(m.runs) != 2*len(rows) || slices.ContainsFunc(m.runs, func(c bench.Config) bool { return executions(c) > 1000 }) {
		t.Errorf("runs: %+v", m.runs)
	}
}

func TestInvalidArgumentsAreNamedBeforeAnyRun(t *testing.T) {
	for args, want := range map[string]string{
		"-runs 0":           "-runs: 0 is not between 1 and 100",
		"-runs many":        `invalid value "many" for flag -runs`,
		"-rows caller,nope": `-rows: "nope" matches no row`,
		"-rows=":            `-rows: "" matches no row`,
		"-rows [":           `-rows: "[": syntax error`,
		"-release=":         "-release: give the path",
		"-checkout missing": "-checkout: ",
		"-checkout .":       "-checkout: ",
		"caller":            `unexpected argument "caller"`,
	} {
		m := &model{}
		got := m.compare(t.Context(), t, args)
		if got.status != 2 || !strings.Contains(got.stderr, want) || len(m.runs) > 0 {
			t.Errorf("%s: exit status %d after %d runs, want %q:\n%s", args, got.status, len(m.runs), want, got.stderr)
		}
	}
}

func TestListNeedsNoBinaries(t *testing.T) {
	new(model).compare(t.Context(), t, "-list -release=").expect(0, "interval-behind interval jobs, 1 node, 1 shard, behind (default)")
}

func TestRowsAreSelectedInOrderAndOnce(t *testing.T) {
	selected, err := selectRows("caller, cron-behind*,cron-behind")
	var names []string
	for _, r := range selected {
		names = append(names, r.name)
	}
	if err != nil || !slices.Equal(names, []string{"caller", "cron-behind", "cron-behind-16"}) {
		t.Errorf("%v, %v", names, err)
	}
}

func TestEachFigureHasItsOwnMedianAndARatioThatIsLowWhenWorse(t *testing.T) {
	result := func(rate, cpu, p99 float64) *bench.Result {
		return &bench.Result{JobsPerSecond: &rate, ServerCPUMicrosPerJob: &cpu, LatenessMS: &bench.Quantiles{P99: p99}}
	}
	trial := &trial{row: row{name: "row"}, results: [2][]*bench.Result{
		release:  {result(1, 89, 900), result(1000, 99, 30), result(5000, 1, 10)},
		checkout: {result(800, 100, 10), result(1000, 100, 20)},
	}}
	want := [][]string{
		{"row", "jobs/s", "1,000", "900", "0.90", ""},
		{"row", "server CPU, µs/job", "89.0", "100", "0.89", "WORSE"},
		{"row", "p99 lateness, ms", "30.0", "15.0", "2.00", ""},
		{"row", "peak memory, MB", "n/a", "n/a", "n/a", ""},
	}
	if got := trial.lines(); !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheEstimateLearnsFromFinishedRuns(t *testing.T) {
	one := &trial{config: bench.Config{N: callerJobs}}
	start, expected := time.Unix(0, 0), runTime(one.config, 0)
	e := newEstimate([]*trial{one, {failures: []error{errors.New("not calibrated")}}}, 3, start)
	if got := e.left(start); got != 6*expected {
		t.Errorf("%v left at the start, want %v", got, 6*expected)
	}
	e.finished(one, release)
	if got := e.left(start.Add(2 * expected)); got != 10*expected {
		t.Errorf("%v left after a run that took twice as long, want %v", got, 10*expected)
	}
}

func TestAServerThatDoesNotStartIsAnErrorAndLeavesNoData(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	_, err := runBench(t.Context(), bench.Config{Workload: "round-trip", Binary: filepath.Join(temp, "missing")})
	left, _ := os.ReadDir(temp)
	if err == nil || len(left) > 0 {
		t.Errorf("error %v, and left %v", err, left)
	}
}
