package bench

import (
	"context"
	"fmt"
	"math/bits"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	recurringWorkload = "recurring"
	recurringSpan     = 2 * time.Minute
	recurringInterval = time.Minute
	// cronZone is the time zone of the cron jobs, chosen to differ from UTC.
	cronZone = "Europe/Berlin"
	// memorySamples is the number of memory samples in a run, including those at its start and end.
	memorySamples = 11
	// diskNoise is how much disk use fluctuates as logs are created, compacted and deleted.
	diskNoise = 200 << 20
)

// recurrence describes how the jobs of a plan recur. Each job fires runs times, one interval apart, beginning within one
// interval of start. Interval jobs are distributed evenly over the interval. Cron jobs share their nominal times and are
// distributed by their spread, which depends on the job ID.
type recurrence struct {
	start    time.Time
	interval time.Duration
	runs     int
	cron     bool
}

// newRecurringPlan makes a plan of n jobs that recur.
func newRecurringPlan(seed uint64, n int, queuePrefix string, r recurrence) *plan {
	p := newPlan(seed, n, queuePrefix, uniform(r.start, r.interval, n))
	p.recurs = &r
	first := p.due
	p.due = func(item int) int64 {
		job, run := p.job(item), item/n
		at := first(job)
		if r.cron {
			at = r.start.UnixMilli() + spreadOf(p.key(job), r.interval)
		}
		return at + int64(run)*r.interval.Milliseconds()
	}
	return p
}

// spreadOf returns a job's jitter offset in milliseconds, as specified in docs/reference/edge-cases.md. It is implemented
// independently here so that it checks the server.
func spreadOf(id string, window time.Duration) int64 {
	share, _ := bits.Mul64(xxhash.Sum64String("spread\x00"+id), uint64(window.Milliseconds()))
	return int64(share)
}

// nominal returns the nominal time of the occurrence that is due at dueMS.
func (r *recurrence) nominal(dueMS int64) int64 {
	if !r.cron {
		return dueMS
	}
	since := dueMS - r.start.UnixMilli()
	return dueMS - since%r.interval.Milliseconds()
}

// schedule returns a schedule whose first occurrence is at the nominal time firstMS and whose last is runs-1 intervals later.
func (r *recurrence) schedule(firstMS int64) *carillonv1.Schedule {
	start := timestamppb.New(r.start)
	end := timestamppb.New(r.start.Add(time.Duration(r.runs)*r.interval - time.Millisecond))
	if r.cron {
		// An end time would spare the server the refills of run times that it needs for an endless schedule.
		return &carillonv1.Schedule{Spread: durationpb.New(r.interval), When: &carillonv1.Schedule_Cron{
			Cron: &carillonv1.Cron{Lines: []string{r.line()}, Zone: cronZone, Start: start, MaxRuns: uint64(r.runs)}}}
	}
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Every{Every: &carillonv1.Every{
		Interval: durationpb.New(r.interval), Anchor: timestamppb.New(time.UnixMilli(firstMS)), Start: start, End: end}}}
}

// line returns a cron expression that fires once per interval.
func (r *recurrence) line() string {
	if r.interval == time.Minute {
		return "* * * * *"
	}
	return fmt.Sprintf("*/%d * * * * *", r.interval/time.Second)
}

// validateRecurring rejects fields that do not apply to the workloads with recurring jobs, or that apply only to them.
func (c *Config) validateRecurring() error {
	if c.Workload != recurringWorkload && c.Workload != soakWorkload {
		switch {
		case c.Cron:
			return fmt.Errorf("cron: applies only to %s and %s", recurringWorkload, soakWorkload)
		case c.Interval != 0:
			return fmt.Errorf("interval: applies only to %s and %s", recurringWorkload, soakWorkload)
		}
		return nil
	}
	s := newSession(*c, findWorkload(c.Workload))
	switch {
	case c.Rate != 0:
		return fmt.Errorf("rate: cannot be set for %s, whose rate is n jobs per interval", c.Workload)
	case s.interval < time.Second || s.interval%time.Second != 0 || time.Minute%s.interval != 0:
		return fmt.Errorf("interval: %v is not a whole number of seconds that divides a minute", s.interval)
	case s.span%s.interval != 0:
		return fmt.Errorf("for: %v is not a multiple of the interval %v", s.span, s.interval)
	case int64(s.n)*int64(s.span/s.interval) > MaxN:
		return fmt.Errorf("n: %d jobs have more than %d occurrences in %v", s.n, MaxN, s.span)
	}
	return nil
}

// recurringPlan makes a plan of n jobs that recur during the session's span, beginning with the first whole interval after from.
func (s *session) recurringPlan(n int, from time.Time) *plan {
	start := from.Truncate(s.interval).Add(s.interval)
	return newRecurringPlan(s.seed(), n, s.queuePrefix, recurrence{start, s.interval, int(s.span / s.interval), s.cron})
}

// runRecurring creates recurring jobs, measures their execution, and checks that each occurrence is delivered once.
func runRecurring(ctx context.Context, s *session) ([]Result, error) {
	r := s.result(s.n)
	r.Variant = "every"
	if s.cron {
		r.Variant = "cron"
	}
	speed, err := s.warmUpWith(ctx, func(n int) *plan { return s.recurringPlan(n, time.Now().Add(storeAhead)) })
	if err != nil {
		return nil, err
	}
	p := s.recurringPlan(s.n, s.foresee(s.n, speed))
	l, start := newLedger(p, p.items()), p.recurs.start
	if err := s.createDue(ctx, &r, l, start); err != nil {
		return nil, err
	}
	before, err := s.disk()
	if err != nil {
		return nil, err
	}
	m := &memoryCourse{session: s}
	run, err := s.measureDue(ctx, &r, l, start, duePace, func(ctx context.Context) error { return m.watch(ctx, start) })
	if err != nil {
		return nil, err
	}
	r.recurred(l)
	r.ServerRSSCourseMB = m.megabytes
	if expanded, ok := run.grown(metricExpansions); ok && s.cron {
		r.ExpansionsPerSecond = ratio(expanded, run.to.at.Sub(run.from.at).Seconds())
	}
	if s.fleet == nil || s.skipDisk {
		return []Result{r}, nil
	}
	after, _, err := s.settled(ctx)
	r.DiskBytesPerJob = diskPerItem(before, after, p.items())
	return []Result{r}, err
}

// diskPerItem returns the disk growth per item, or nil if the growth is within diskNoise.
func diskPerItem(before, after int64, items int) *float64 {
	if after-before < diskNoise {
		return nil
	}
	return ratio(float64(after-before), float64(items))
}

// disk returns the server's disk use in bytes, or 0 if it cannot be measured.
func (s *session) disk() (int64, error) {
	if s.fleet == nil {
		return 0, nil
	}
	return diskBytes(s.fleet.dir)
}

// recurred fills in how the first occurrences of all jobs compare with the last ones.
func (r *Result) recurred(l *ledger) {
	n, items := l.plan.n, l.plan.items()
	r.Occurrences = &items
	r.FirstLatenessMS = quantiles(l.latenessOf(0, n))
	r.LastLatenessMS = quantiles(l.latenessOf(items-n, items))
	if r.FirstLatenessMS != nil && r.LastLatenessMS != nil {
		r.DriftMS = rounded(r.LastLatenessMS.P50 - r.FirstLatenessMS.P50)
	}
}

// memoryCourse samples the server's memory during a run. Read megabytes only after watch has returned.
type memoryCourse struct {
	session   *session
	megabytes []float64
}

// watch takes memorySamples samples, evenly spaced over the session's span from start. It stops early if ctx is cancelled.
func (m *memoryCourse) watch(ctx context.Context, start time.Time) error {
	for k := range memorySamples {
		at := start.Add(m.session.span * time.Duration(k) / (memorySamples - 1))
		if wait(ctx, time.Until(at)) != nil {
			return nil // the run is over
		}
		u, err := m.session.usage(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		if mb := megabytes(u.rssBytes); mb != nil {
			m.megabytes = append(m.megabytes, *mb)
		}
	}
	return nil
}
