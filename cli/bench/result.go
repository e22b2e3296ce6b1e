package bench

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"
)

// Result holds a workload's measurements and the outcome of its correctness checks. It is printed as one line of JSON. The
// fields up to Settings are always present, and are null if the workload does not measure them or the server's process cannot be
// observed.
type Result struct {
	Workload string `json:"workload"`
	Nodes    int    `json:"nodes"`
	// N is how many jobs were offered.
	N             int        `json:"n"`
	JobsPerSecond *float64   `json:"jobs_per_s"`
	LatenessMS    *Quantiles `json:"lateness_ms"`
	// Duplicates counts repeat deliveries other than a retry after an ended lease, and completions accepted twice.
	Duplicates int `json:"duplicates"`
	// Lost counts acknowledged jobs that were not found, or not completed before the run gave up. For recurring jobs it counts
	// occurrences.
	Lost int `json:"lost"`
	// Early counts jobs received before their nominal time.
	Early int `json:"early"`
	// The per-job figures cover the measured phase. CPU time covers all processes, including the benchmark.
	CPUMicrosPerJob  *float64 `json:"cpu_us_per_job"`
	KeysPerJob       *float64 `json:"keys_per_job"`
	GetsPerJob       *float64 `json:"gets_per_job"`
	CommandsPerEntry *float64 `json:"commands_per_entry"`
	ServerRSSMB      *float64 `json:"server_rss_mb"`
	DiskBytesPerJob  *float64 `json:"disk_bytes_per_job"`
	RestartSeconds   *float64 `json:"restart_s"`
	// Settings lists the workload and server settings that differ from their defaults.
	Settings map[string]string `json:"settings"`

	// Variant distinguishes the results of one workload: raw or merged for accept-one, every or cron for recurring, and the kind
	// of read. It also marks runs that used the Go client's worker, except with All, where only Settings shows that.
	Variant string `json:"variant,omitempty"`
	// Corrupt counts deliveries with the wrong payload, tenant, queue or nominal time.
	Corrupt int `json:"corrupt"`
	// Redelivered counts further attempts after a lease ended. They are valid, but unexpected with no-op workers.
	Redelivered           int      `json:"redelivered,omitempty"`
	ServerCPUMicrosPerJob *float64 `json:"server_cpu_us_per_job,omitempty"`
	// CreateJobsPerSecond and CreateCPUMicrosPerJob describe the creation phase that precedes the measured phase.
	CreateJobsPerSecond   *float64 `json:"create_jobs_per_s,omitempty"`
	CreateCPUMicrosPerJob *float64 `json:"create_cpu_us_per_job,omitempty"`
	CreateKeysPerJob      *float64 `json:"create_keys_per_job,omitempty"`
	// For store: the intake rates of the first and the last tenth of the jobs, which show whether intake slows down as the
	// store grows. They are omitted with fewer than ten jobs.
	FirstTenthJobsPerSecond *float64 `json:"first_tenth_jobs_per_s,omitempty"`
	LastTenthJobsPerSecond  *float64 `json:"last_tenth_jobs_per_s,omitempty"`
	// OvertakenMS is the deviation from oldest-first order: how much later each job was due than the oldest undelivered one.
	OvertakenMS *Quantiles `json:"overtaken_ms,omitempty"`
	// OtherCallsMS is the latency of GetJob and CreateJob calls made during the load.
	OtherCallsMS     *Quantiles `json:"other_calls_ms,omitempty"`
	OtherCallsFailed *int       `json:"other_calls_failed,omitempty"`
	// RoundTripMS is the time from the start of a job's create until its caller has the result, in round-trip.
	RoundTripMS *Quantiles `json:"round_trip_ms,omitempty"`
	// For peak: jobs that could not be submitted on time, rejected jobs, and rejections without a retry hint.
	Unsent          *int `json:"unsent,omitempty"`
	Shed            *int `json:"shed,omitempty"`
	ShedWithoutHint *int `json:"shed_without_hint,omitempty"`
	// RecoverySeconds is how long after a peak or an outage the p99 lateness was still above 1 s.
	RecoverySeconds *float64 `json:"recovery_s,omitempty"`
	// For the window from the end of an outage until the recovery, or until the last job falls due if that is sooner: the server's CPU time
	// per delivered job, and the due jobs that had not been delivered at its start and its end.
	CatchUpServerCPUMicrosPerJob *float64 `json:"catch_up_server_cpu_us_per_job,omitempty"`
	CatchUpStartBacklog          *int     `json:"catch_up_start_backlog,omitempty"`
	CatchUpEndBacklog            *int     `json:"catch_up_end_backlog,omitempty"`
	// For recurring, whose per-job figures are per occurrence: the number of occurrences, the lateness of the jobs' first and
	// last occurrences, the difference between those two medians, and evenly spaced samples of the server's memory.
	Occurrences       *int       `json:"occurrences,omitempty"`
	FirstLatenessMS   *Quantiles `json:"first_lateness_ms,omitempty"`
	LastLatenessMS    *Quantiles `json:"last_lateness_ms,omitempty"`
	DriftMS           *float64   `json:"drift_ms,omitempty"`
	ServerRSSCourseMB []float64  `json:"server_rss_course_mb,omitempty"`
	// ExpansionsPerSecond is the number of cron jobs per second for which further fire times were computed.
	ExpansionsPerSecond *float64 `json:"expansions_per_s,omitempty"`
	// Shares holds fair's shares of priorities and tenants, over the period in which all of them had ready executions.
	Shares []Share `json:"shares,omitempty"`
	// StretchSeconds is the length of that period.
	StretchSeconds *float64 `json:"stretch_s,omitempty"`
	// UnfairPercent is the largest relative deviation from a declared share in any 10 s window, or in the whole period if
	// shorter.
	UnfairPercent *float64 `json:"unfair_percent,omitempty"`
	// WaitFactor is the largest ratio of an actual wait to the fair wait.
	WaitFactor *float64 `json:"wait_factor,omitempty"`
	// For backlog: claim latency, the server's peak memory, and the growth of peak memory, current memory and p99 claim latency
	// relative to a tenth of the backlog. Most workloads that run jobs also report the peak, which includes the creation phase.
	ClaimMS          *Quantiles `json:"claim_ms,omitempty"`
	ServerPeakRSSMB  *float64   `json:"server_peak_rss_mb,omitempty"`
	PeakMemoryGrowth *float64   `json:"peak_memory_growth,omitempty"`
	MemoryGrowth     *float64   `json:"memory_growth,omitempty"`
	ClaimGrowth      *float64   `json:"claim_growth,omitempty"`
	// For read: the number of reads, their latency, and the CPU time per read of all processes and of the servers.
	Reads                  *int       `json:"reads,omitempty"`
	ReadsPerSecond         *float64   `json:"reads_per_s,omitempty"`
	ReadMS                 *Quantiles `json:"read_ms,omitempty"`
	CPUMicrosPerRead       *float64   `json:"cpu_us_per_read,omitempty"`
	ServerCPUMicrosPerRead *float64   `json:"server_cpu_us_per_read,omitempty"`
	// For scale: the server's CPU time per job that came due, and the time of a verification and of a backup.
	DueCPUMicrosPerJob *float64 `json:"due_cpu_us_per_job,omitempty"`
	VerifySeconds      *float64 `json:"verify_s,omitempty"`
	BackupSeconds      *float64 `json:"backup_s,omitempty"`
	BackupBytesPerJob  *float64 `json:"backup_bytes_per_job,omitempty"`
	// For steps: the server's CPU time that each durable step adds to a job.
	ServerCPUMicrosPerStep *float64 `json:"server_cpu_us_per_step,omitempty"`
	// Periods divides a soak run into equal parts.
	Periods []Period `json:"periods,omitempty"`
	// CPUPercent is the server's CPU use, in percent of one core.
	CPUPercent *float64 `json:"cpu_percent,omitempty"`
	// Examples describes the first few violations.
	Examples []string `json:"examples,omitempty"`
}

// Violations returns the total number of duplicate, lost, early and corrupt deliveries, which must be zero.
func (r *Result) Violations() int { return r.Duplicates + r.Lost + r.Early + r.Corrupt }

// violationCounts formats the number of violations of each kind.
func (r *Result) violationCounts() string {
	return fmt.Sprintf("%d duplicates, %d lost, %d early, %d corrupt", r.Duplicates, r.Lost, r.Early, r.Corrupt)
}

// judge adds a ledger's tally to r. A run may have several ledgers.
func (r *Result) judge(t tally) {
	r.Duplicates += t.duplicates
	r.Lost += t.lost
	r.Early += t.early
	r.Corrupt += t.corrupt
	r.Redelivered += t.redelivered
	r.Examples = append(r.Examples, t.examples...)
}

// cost fills in a phase's per-job costs, given the number of jobs.
func (r *Result) cost(p phase, jobs int) {
	c := p.cost(jobs)
	r.CPUMicrosPerJob, r.ServerCPUMicrosPerJob = c.cpu, c.serverCPU
	r.KeysPerJob, r.GetsPerJob, r.CommandsPerEntry = c.keys, c.gets, c.commandsPerEntry
	r.ServerRSSMB = megabytes(p.to.rssBytes)
}

// phase holds the resource usage before and after one part of a run.
type phase struct{ from, to usage }

// grown returns the increase of a server counter during the phase. ok is false if there is no such counter.
func (p phase) grown(name string) (by float64, ok bool) {
	after, ok := p.to.metrics[name]
	return after - p.from.metrics[name], ok
}

// costs holds the per-job costs of a phase. A field is nil if the server could not be observed.
type costs struct {
	cpu, serverCPU, keys, gets, commandsPerEntry *float64
}

func (p phase) cost(jobs int) (c costs) {
	if jobs == 0 {
		return c
	}
	micros := func(d time.Duration) *float64 { return ratio(float64(d.Microseconds()), float64(jobs)) }
	if p.from.serverCPU != nil && p.to.serverCPU != nil {
		server := *p.to.serverCPU - *p.from.serverCPU
		c.serverCPU, c.cpu = micros(server), micros(server+p.to.ownCPU-p.from.ownCPU)
	}
	if keys, ok := p.grown(metricKeyWrites); ok {
		c.keys = ratio(keys, float64(jobs))
	}
	if gets, ok := p.grown(metricGets); ok {
		c.gets = ratio(gets, float64(jobs))
	}
	commands, ok := p.grown(metricCommands)
	entries, ok2 := p.grown(metricEntries)
	if ok && ok2 {
		c.commandsPerEntry = ratio(commands, entries)
	}
	return c
}

// ratio returns a/b rounded to three decimals, or nil if b is 0.
func ratio(a, b float64) *float64 {
	if b == 0 {
		return nil
	}
	return rounded(a / b)
}

func rounded(x float64) *float64 {
	x = math.Round(x*1000) / 1000
	return &x
}

func perSecond(n int, d time.Duration) *float64 { return ratio(float64(n), d.Seconds()) }

func megabytes(b int64) *float64 {
	if b == 0 {
		return nil
	}
	return rounded(float64(b) / 1e6)
}

// line returns the result as one line of JSON.
func (r *Result) line() ([]byte, error) {
	b, err := json.Marshal(r)
	if err != nil {
		return nil, fmt.Errorf("encode result of %s: %w", r.Workload, err)
	}
	return append(b, '\n'), nil
}

// median returns the run with the median headline figure. It carries over the worst check results, so that a violation in any
// run counts.
func median(runs []Result, headline func(*Result) float64) Result {
	sorted := slices.Clone(runs)
	slices.SortStableFunc(sorted, func(a, b Result) int { return cmp.Compare(headline(&a), headline(&b)) })
	mid := sorted[(len(sorted)-1)/2]
	for i := range runs {
		if r := &runs[i]; r.Violations() > mid.Violations() {
			mid.Duplicates, mid.Lost, mid.Early, mid.Corrupt = r.Duplicates, r.Lost, r.Early, r.Corrupt
			mid.Examples = r.Examples
		}
	}
	return mid
}
