package bench

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
)

// plannedRun is one run of `carillon bench all`: a workload with fixed sizes.
type plannedRun struct {
	name     string
	workload string
	rate     int
	span     time.Duration
	// n, interval and cron configure recurring jobs. Capping n lowers the rate, because each job keeps its interval.
	n        int
	interval time.Duration
	cron     bool
	// shards is the number of shards. Zero selects the configured or default number.
	shards int
	// goWorker runs the jobs with the Go client's worker, so that the figures are those that an application gets.
	goWorker bool
}

// plannedRuns lists the runs for a single node, and clusterRuns those for three or more.
var plannedRuns = []plannedRun{
	{name: "due", workload: "due", goWorker: true},
	{name: "due fast", workload: "due", rate: 40_000, span: time.Minute, goWorker: true},
	{name: "burst", workload: "burst", goWorker: true},
	{name: "accept", workload: "accept"},
	{name: "accept-one", workload: "accept-one"},
	{name: "lateness", workload: "lateness"},
	{name: "every", workload: recurringWorkload, n: 100_000, interval: 6 * time.Second, span: time.Minute},
	// Run for two minutes, because a horizon of 16 fire times is only refilled after the twelfth.
	{name: "cron", workload: recurringWorkload, n: 100_000, interval: 6 * time.Second, span: 2 * time.Minute, cron: true},
	{name: "store", workload: "store"},
	{name: "peak", workload: "peak"},
	{name: "idle", workload: "idle"},
}

var clusterRuns = []plannedRun{
	{name: "due", workload: "due", rate: 10_000, span: 30 * time.Second, goWorker: true},
	{name: "due fast", workload: "due", rate: 16_667, span: 30 * time.Second, goWorker: true},
	{name: "accept", workload: "accept"},
	{name: "lateness", workload: "lateness"},
	{name: "idle", workload: "idle", shards: 64},
}

// figure is one row of the table that `carillon bench all` prints.
type figure struct {
	// what describes the measurement. "{n}" stands for the run's number of jobs, which Config.N may have capped.
	what string
	// from is the name of the run that provides the measurement, and variant picks one of that run's results.
	from, variant string
	// show formats the measurement.
	show func(r *Result) string
}

// singleNodeFigures lists the rows for a single node.
var singleNodeFigures = []figure{
	{what: "{n} jobs due at 16,667/s, Go worker", from: "due", show: showRateAndLateness},
	{what: "  CPU per job, all processes", from: "due", show: showCPUPerJob},
	{what: "{n} jobs due at 40,000/s, Go worker", from: "due fast", show: showRateAndLateness},
	{what: "{n} jobs due in one second, Go worker", from: "burst", show: showRate},
	{what: "  deviation from oldest-first order", from: "burst", show: func(r *Result) string { return spread(r.OvertakenMS) }},
	{what: "  other calls during the burst", from: "burst",
		show: func(r *Result) string { return spread(r.OtherCallsMS) + ", failed " + count(r.OtherCallsFailed) }},
	{what: "accepted in batches", from: "accept", show: showRate},
	{what: "accepted one by one, raw calls", from: "accept-one", variant: "raw", show: showRate},
	{what: "accepted one by one, through the client", from: "accept-one", variant: "merged", show: showRate},
	{what: "lateness at 1,000 due/s", from: "lateness", show: showLateness},
	{what: "{n} recurring jobs, each every 6 s", from: "every", variant: "every", show: showRateAndLateness},
	{what: "  the same with cron expressions", from: "cron", variant: "cron", show: showRateAndLateness},
	{what: "{n} far-future jobs: memory", from: "store", show: showMemory},
	{what: "  disk per job", from: "store", show: func(r *Result) string { return number(r.DiskBytesPerJob, " bytes") }},
	{what: "  intake of the first tenth", from: "store", show: func(r *Result) string { return number(r.FirstTenthJobsPerSecond, "/s") }},
	{what: "  intake of the last tenth", from: "store", show: func(r *Result) string { return number(r.LastTenthJobsPerSecond, "/s") }},
	{what: "  restart after kill -9, to firing", from: "store", show: func(r *Result) string { return number(r.RestartSeconds, " s") }},
	{what: "ten times the rate for 10 s: p99 ≤ 1 s again after", from: "peak",
		show: func(r *Result) string {
			return number(r.RecoverySeconds, " s") + ", shed " + count(r.Shed) + ", without a hint " + count(r.ShedWithoutHint)
		}},
	{what: "idle: CPU", from: "idle", show: showCPUPercent},
	{what: "idle: memory", from: "idle", show: showMemory},
}

// clusterFigures lists the rows for three or more nodes. Failover time is measured by the drills in package integration instead.
var clusterFigures = []figure{
	{what: "{n} jobs due at 10,000/s, Go worker", from: "due", show: showRateAndLateness},
	{what: "  CPU per job, all processes", from: "due", show: showCPUPerJob},
	{what: "{n} jobs due at 16,667/s, Go worker", from: "due fast", show: showRateAndLateness},
	{what: "accepted in batches", from: "accept", show: showRate},
	{what: "lateness at 1,000 due/s", from: "lateness", show: showLateness},
	{what: "idle, 64 shards, per node: CPU", from: "idle", show: showCPUPercent},
	{what: "idle, 64 shards, per node: memory", from: "idle", show: showMemory},
}

func showRate(r *Result) string            { return number(r.JobsPerSecond, "/s") }
func showLateness(r *Result) string        { return spread(r.LatenessMS) }
func showRateAndLateness(r *Result) string { return showRate(r) + ", " + showLateness(r) }
func showCPUPerJob(r *Result) string       { return number(r.CPUMicrosPerJob, " µs") }
func showCPUPercent(r *Result) string      { return number(r.CPUPercent, " % of a core") }
func showMemory(r *Result) string          { return number(r.ServerRSSMB, " MB") }

// runAll makes every planned run and prints the table of figures, or every result as a line of JSON.
func runAll(ctx context.Context, c Config, out io.Writer) error {
	if c.Repeat == 0 {
		c.Repeat = 3
	}
	runs, figures := plannedRuns, singleNodeFigures
	if c.Nodes > 1 {
		runs, figures = clusterRuns, clusterFigures
	}
	byRun := map[string][]Result{}
	var all []Result
	for _, p := range runs {
		results, err := p.run(ctx, c)
		if err != nil {
			return err
		}
		byRun[p.name] = results
		all = append(all, results...)
		if c.JSON { // print each result at once, because the whole series takes long
			if err := printResults(out, true, results); err != nil {
				return err
			}
		}
	}
	if !c.JSON {
		if err := printFigures(out, figures, byRun); err != nil {
			return err
		}
	}
	return violated(all)
}

// run makes the planned run and returns its results.
func (p plannedRun) run(ctx context.Context, c Config) ([]Result, error) {
	results, err := repeat(ctx, p.config(c), findWorkload(p.workload))
	if p.goWorker {
		// Scripts select the JSON lines of `bench all` by workload and variant, and due and burst were released without a
		// variant. The settings still name the worker.
		for i := range results {
			results[i].Variant = ""
		}
	}
	return results, err
}

// config returns c with the sizes of p. A cap on the number of jobs shortens the run and keeps the rate.
func (p plannedRun) config(c Config) Config {
	w := findWorkload(p.workload)
	one := Config{Workload: p.workload, Nodes: c.Nodes, Binary: c.Binary, Repeat: c.Repeat, Log: c.Log,
		Secure: c.Secure, Encrypt: c.Encrypt, GoWorker: p.goWorker, waits: c.waits,
		Rate: p.rate, For: p.span, N: p.n, Interval: p.interval, Cron: p.cron, Shards: cmp.Or(p.shards, c.Shards)}
	n := cmp.Or(p.n, w.n)
	switch {
	case p.rate != 0:
		n = int(float64(p.rate) * p.span.Seconds())
	case w.name == "peak":
		n = w.rate * rateUnits
	case w.rate != 0:
		n = int(float64(w.rate) * w.span.Seconds())
	}
	switch {
	case c.N == 0 || n <= c.N:
		return one
	case p.rate != 0:
		one.For = time.Duration(float64(c.N) / float64(p.rate) * float64(time.Second))
	case p.workload == "due":
		one.N, one.For = c.N, time.Duration(float64(w.span)*float64(c.N)/float64(w.n))
	default:
		one.N = c.N
	}
	return one
}

// printFigures writes the table of figures. If a run violated the delivery guarantees, each of its rows says so.
func printFigures(out io.Writer, figures []figure, byRun map[string][]Result) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "WHAT\tMEASURED")
	for _, f := range figures {
		for _, r := range byRun[f.from] {
			if r.Variant != f.variant {
				continue
			}
			measured := f.show(&r)
			if r.Violations() > 0 {
				measured += " (VIOLATED: " + r.violationCounts() + ")"
			}
			fmt.Fprintf(w, "%s\t%s\n", strings.ReplaceAll(f.what, "{n}", thousands(int64(r.N))), measured)
		}
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("write table: %w", err)
	}
	return nil
}
