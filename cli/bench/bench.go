// Package bench implements the carillon bench command, and is also called by integration/bench/compare. It measures a server through the public
// API and produces the figures in docs/performance.md.
//
// Every run also checks correctness without trusting the server. A plan derives each job from its number, and a ledger records
// what was acknowledged, delivered and completed, so that lost, duplicated, early and corrupt deliveries are detected.
//
// Run is the entry point. All goroutines that it starts have ended when it returns.
//
// The package is not stable: any release may change it.
package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Config configures a benchmark run. A zero field selects the workload's default, if it has one.
type Config struct {
	// Workload is one of the names that Workloads returns, or All.
	Workload string
	// Nodes is the number of nodes to start: 1, or 3 to 9 for a cluster. With Target, the existing nodes are counted instead.
	Nodes int
	// Shards is the number of shards for the servers that are started. Zero selects the server's default or, in scale, enough for N.
	Shards int
	// N is the number of jobs, from 1 to MaxN. With All, it caps the number of jobs in each workload.
	N int
	// Rate is the number of jobs due per second in due, lateness, peak and scale. If N is also set, peak offers N jobs in total.
	Rate int
	// For is how long jobs come due, how long idle samples, or how long each kind of read is measured. The maximum is one hour.
	For time.Duration
	// Interval is the time between a job's occurrences in recurring and soak. It must be a whole number of seconds that divides a minute,
	// and For must be a multiple of it.
	Interval time.Duration
	// Cron gives the jobs of recurring a cron expression and a spread (jitter) instead of an interval.
	Cron bool
	// GoWorker runs the jobs of due, lateness and burst with the Go client's worker instead of the benchmark's own claim loops.
	// It cannot be set with All, which always uses that worker for due and burst.
	GoWorker bool
	// Outage delays the workers of due or recurring until this long after the first job is due. The result says how long they took to catch up.
	Outage time.Duration
	// Skew distributes jobs over the tenants by Zipf's law instead of evenly.
	Skew bool
	// QueueConcurrency is the concurrency limit of each queue of due. Zero means no limit.
	QueueConcurrency int
	// SkipDisk leaves disk use out of the result of recurring. Measuring it waits up to three minutes for the server to become idle.
	SkipDisk bool
	// Keys is the number of fairness keys over which each tenant's jobs are randomly distributed. Zero means no keys.
	Keys int
	// Dir is where scale keeps its store and its progress. A run with the same settings continues where the last one stopped. The
	// default is a temporary directory.
	Dir string
	// HashedIDs gives the jobs of scale ids that are derived from their idempotency keys, as in the other workloads. The default is
	// time-ordered ids, like those that the clients generate.
	HashedIDs bool
	// Target is the URL of a running server, or the comma-separated URLs of a cluster's nodes. If it is empty, Run starts and
	// stops its own server.
	Target string
	// TLS configures the connections to Target. If it is set, an address without a scheme uses https.
	TLS *tls.Config
	// Token is the bearer token for Target. It must allow producing, working and reading the metrics for all tenants and queues.
	Token string
	// PlaintextToken allows sending Token to http addresses other than loopback.
	PlaintextToken bool
	// Secure starts the servers with TLS and enforced authentication. Producers and workers use API tokens with their own roles.
	Secure bool
	// Encrypt starts the servers with encryption at rest.
	Encrypt bool
	// Binary is the carillon executable to start. The default is the current executable.
	Binary string
	// AnyRelease lets the Go client call a Binary that is older than 0.6.0. The workload accept-one does not support it.
	AnyRelease bool
	// Repeat is the number of runs per workload, of which the median is reported. The default is 1, or 3 with All.
	Repeat int
	// JSON prints one line of JSON for each result instead of a table.
	JSON bool
	// Log receives progress messages.
	Log *slog.Logger

	waits *waits // set by tests; nil selects the defaults
	// dial is set by tests, to reach a Target in memory. A pointer keeps Config comparable.
	dial *dialFunc
}

// All is the workload name that runs a fixed series of workloads and reports their main figures in one table.
const All = "all"

// MaxN is the maximum number of jobs, and of occurrences, in one run. The ledger needs 32 bytes per expected delivery.
const MaxN = 1_000_000_000

// ErrViolated reports that a job was lost, or delivered twice, early or with the wrong content.
var ErrViolated = errors.New("the server violated its delivery guarantees")

// Validate returns an error that names the first invalid field.
func (c *Config) Validate() error {
	if c.Workload != All && findWorkload(c.Workload) == nil {
		return fmt.Errorf("workload: %q is not one of %s, %s", c.Workload, strings.Join(Workloads(), ", "), All)
	}
	for _, f := range []struct {
		name     string
		value    int64
		min, max int64
	}{
		{"n", int64(c.N), 0, MaxN},
		{"keys", int64(c.Keys), 0, MaxN},
		{"shards", int64(c.Shards), 0, 1024},
		{"rate", int64(c.Rate), 0, 10_000_000},
		{"for", int64(c.For), 0, int64(maxSpan)},
		{"outage", int64(c.Outage), 0, int64(maxOutage)},
		{"queue-concurrency", int64(c.QueueConcurrency), 0, MaxN},
		{"repeat", int64(c.Repeat), 0, 100},
	} {
		if f.value < f.min || f.value > f.max {
			return fmt.Errorf("%s: %d is not between %d and %d", f.name, f.value, f.min, f.max)
		}
	}
	if c.Nodes < 0 || c.Nodes == 2 || c.Nodes > 9 {
		return fmt.Errorf("nodes: %d is not 1, or 3 to 9", c.Nodes)
	}
	if c.Target != "" && c.Shards != 0 {
		return fmt.Errorf("shards: cannot be set for an existing server (--target)")
	}
	if err := c.validateScale(); err != nil {
		return err
	}
	if c.Target != "" && (c.Workload == "store" || c.Workload == scaleWorkload || c.Workload == All) {
		return fmt.Errorf("target: cannot be used with %s, which kills and restarts its own server", c.Workload)
	}
	if c.Target != "" && findWorkload(c.Workload).baseline != nil {
		return fmt.Errorf("target: cannot be used with %s, which compares two servers of its own", c.Workload)
	}
	if c.GoWorker && !slices.Contains(goWorkloads, c.Workload) {
		return fmt.Errorf("go-worker: applies only to %s", strings.Join(goWorkloads, ", "))
	}
	if c.Skew && c.Workload != "due" {
		return errors.New("skew: applies only to due")
	}
	if c.QueueConcurrency != 0 && c.Workload != "due" {
		return errors.New("queue-concurrency: applies only to due")
	}
	if c.Outage != 0 && c.Workload != "due" && c.Workload != recurringWorkload {
		return errors.New("outage: applies only to due and recurring")
	}
	if err := c.validateSecurity(); err != nil {
		return err
	}
	return c.validateRecurring()
}

func (c *Config) validateSecurity() error {
	switch {
	case c.Target != "" && c.Secure:
		return errors.New("secure: cannot be set for an existing server (--target); give its credentials with --token-file and --tls-ca")
	case c.Target != "" && c.Encrypt:
		return errors.New("encrypt: cannot be set for an existing server (--target)")
	case c.Target == "" && (c.TLS != nil || c.Token != ""):
		return errors.New("target: is required with credentials; --secure generates them for the servers that the benchmark starts")
	}
	return nil
}

// Run runs the configured workload and prints its results to out. If any correctness check fails, the error wraps ErrViolated.
func Run(ctx context.Context, c Config, out io.Writer) error {
	if err := c.Validate(); err != nil {
		return err
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Workload == All {
		return runAll(ctx, c, out)
	}
	results, err := repeat(ctx, c, findWorkload(c.Workload))
	if err != nil {
		return err
	}
	if err := printResults(out, c.JSON, results); err != nil {
		return err
	}
	return violated(results)
}

// violated returns ErrViolated with the first few examples if any result has violations, and otherwise nil.
func violated(results []Result) error {
	for i := range results {
		if r := &results[i]; r.Violations() > 0 {
			return fmt.Errorf("%s: %w: %s: %s", r.Workload, ErrViolated, r.violationCounts(), strings.Join(r.Examples, "; "))
		}
	}
	return nil
}

// workload is a named benchmark scenario with its default sizes.
type workload struct {
	name  string
	about string
	// Default sizes. If both rate and span are set, they determine n.
	n    int
	rate int
	span time.Duration
	// interval is the default time between the occurrences of recurring jobs.
	interval time.Duration
	// serverArgs, if set, returns further flags for the servers that are started.
	serverArgs func(s *session) []string
	// run performs one run. It may return several results, but always the same number in the same order.
	run func(ctx context.Context, s *session) ([]Result, error)
	// baseline, if set, is like run, but gets a server of its own. Its results follow those of run.
	baseline func(ctx context.Context, s *session) ([]Result, error)
	// headline returns the figure by which the median of several runs is chosen.
	headline func(r *Result) float64
}

// workloads lists the workloads in the order in which they are documented.
var workloads = []*workload{
	{name: "accept", about: "submit jobs in batches", n: 1_000_000, run: runAccept, headline: byRate},
	{name: "accept-one", about: "submit jobs one at a time: with raw calls, then with the client's automatic batching", n: 200_000,
		run: runAcceptOne, headline: byRate},
	{name: "due", about: "run jobs that come due evenly over --for, with no-op workers", n: 1_000_000, span: time.Minute,
		run: runDue, headline: byLateness},
	{name: "lateness", about: "measure lateness at a steady --rate of due jobs", rate: 1000, span: 30 * time.Second,
		run: runLateness, headline: byLateness},
	{name: "burst", about: "make all jobs due within one second: drain rate, ordering and latency of other calls", n: 200_000,
		span: time.Second, run: runBurst, headline: byRate},
	{name: "round-trip", about: "one caller creates a job and waits for its result, then the next: time per round trip", n: 500,
		run: runRoundTrip, headline: byRate},
	{name: "peak", about: "offer ten times --rate for ten seconds: load shedding and recovery", rate: 16_667,
		run: runPeak, headline: byRecovery},
	{name: recurringWorkload, about: "run jobs that recur every --interval, optionally by --cron: throughput, drift and memory growth",
		n: 1_000_000, span: recurringSpan, run: runRecurring, headline: byLateness},
	{name: "fair", about: "one flooding tenant, nine ordinary ones and all priorities in one queue: shares and wait times",
		n: fairJobs, run: runFair, headline: byUnfairness},
	{name: "backlog", about: "build a large backlog in one queue: memory and claim latency, compared with a tenth of the backlog", n: 10_000_000,
		span: 10 * time.Second, run: runBacklog, headline: byRSS},
	{name: "read", about: "64 concurrent readers of one job, random jobs, a missing job and a queue's settings", n: 10_000, span: 5 * time.Second,
		run: runRead, headline: byReads},
	{name: "store", about: "store jobs due far in the future: intake rate, memory, disk use and restart time after a crash", n: 10_000_000,
		run: runStore, headline: byRestart},
	{name: scaleWorkload, about: "grow a store to 1%, 10% and all of --n jobs: intake, memory, disk, lateness, restart, verification and backup",
		n: 100_000_000, rate: 5000, span: 20 * time.Second, serverArgs: scaleServerArgs, run: runScale, headline: byRate},
	{name: soakWorkload, about: "run recurring jobs whose history expires every minute: memory, disk use and lateness over time",
		n: 30_000, span: time.Hour, interval: soakInterval, serverArgs: soakServerArgs, run: runSoak, headline: byLateness},
	{name: "steps", about: "create and run jobs without and with durable steps: CPU per job and per step", n: 200_000,
		run: runSteps, headline: byServerCPU},
	{name: "sleeping", about: "compare the memory of a server with sleeping jobs and one with scheduled jobs, after idling for --for",
		n: 1_000_000, span: 30 * time.Second, run: runSleeping, baseline: runScheduled, headline: byRSS},
	{name: "idle", about: "measure the CPU and memory of an idle server", span: time.Minute, run: runIdle, headline: byCPUPercent},
}

// Workloads returns the names of all workloads.
func Workloads() []string {
	var names []string
	for _, w := range workloads {
		names = append(names, w.name)
	}
	return names
}

// Describe returns a one-line description of the named workload, or "" if there is no such workload.
func Describe(name string) string {
	if w := findWorkload(name); w != nil {
		return w.about
	}
	return ""
}

func findWorkload(name string) *workload {
	if k := slices.IndexFunc(workloads, func(w *workload) bool { return w.name == name }); k >= 0 {
		return workloads[k]
	}
	return nil
}

func value(x *float64) float64 {
	if x == nil {
		return 0
	}
	return *x
}

func byRate(r *Result) float64       { return value(r.JobsPerSecond) }
func byRSS(r *Result) float64        { return value(r.ServerRSSMB) }
func byServerCPU(r *Result) float64  { return value(r.ServerCPUMicrosPerJob) }
func byRecovery(r *Result) float64   { return value(r.RecoverySeconds) }
func byRestart(r *Result) float64    { return value(r.RestartSeconds) }
func byCPUPercent(r *Result) float64 { return value(r.CPUPercent) }
func byLateness(r *Result) float64 {
	if r.LatenessMS == nil {
		return 0
	}
	return r.LatenessMS.P99
}

// repeat runs w the configured number of times, each on a new server, and returns the median of each of its results.
func repeat(ctx context.Context, c Config, w *workload) ([]Result, error) {
	var runs [][]Result
	for k := range max(1, c.Repeat) {
		c.Log.Info("starting workload", "workload", w.name, "run", k+1, "of", max(1, c.Repeat))
		results, err := runOnce(ctx, c, w)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", w.name, err)
		}
		runs = append(runs, results)
	}
	var out []Result
	for k := range runs[0] {
		var column []Result
		for _, r := range runs {
			column = append(column, r[k])
		}
		out = append(out, median(column, w.headline))
	}
	if w.baseline == nil {
		return out, nil
	}
	other := *w
	other.run, other.baseline = w.baseline, nil
	baseline, err := repeat(ctx, c, &other)
	return append(out, baseline...), err
}

// settings returns the configuration and environment settings that differ from the defaults.
func settings(c *Config) map[string]string {
	s := map[string]string{}
	if c.N != 0 {
		s["n"] = strconv.Itoa(c.N)
	}
	if c.Shards != 0 {
		s["shards"] = strconv.Itoa(c.Shards)
	}
	if c.Keys != 0 {
		s["keys"] = strconv.Itoa(c.Keys)
	}
	if c.Rate != 0 {
		s["rate"] = strconv.Itoa(c.Rate)
	}
	if c.For != 0 {
		s["for"] = c.For.String()
	}
	if c.Interval != 0 {
		s["interval"] = c.Interval.String()
	}
	if c.Cron {
		s["cron"] = "true"
	}
	if c.GoWorker {
		s["go-worker"] = "true"
	}
	if c.Skew {
		s["skew"] = "true"
	}
	if c.QueueConcurrency != 0 {
		s["queue-concurrency"] = fmt.Sprint(c.QueueConcurrency)
	}
	if c.Outage != 0 {
		s["outage"] = c.Outage.String()
	}
	if c.HashedIDs {
		s["hashed-ids"] = "true"
	}
	if c.Secure {
		s["secure"] = "true"
	}
	if c.Encrypt {
		s["encrypt"] = "true"
	}
	if c.Target != "" {
		s["target"] = c.Target
	}
	for _, variable := range os.Environ() {
		name, v, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "CARILLON_TOKEN") {
			continue // results are published, so they must not hold a credential
		}
		if strings.HasPrefix(name, "CARILLON_") || name == "GOMAXPROCS" || name == "GOGC" || name == "GOMEMLIMIT" {
			s[name] = v
		}
	}
	return s
}
