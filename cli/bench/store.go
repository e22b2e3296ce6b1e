package bench

import (
	"context"
	"fmt"
	"math"
	"time"
)

const (
	// storeAhead and storeSpan set the due times of the stored jobs, all of which are after the run.
	storeAhead = 24 * time.Hour
	storeSpan  = 24 * time.Hour
	// Memory and disk use count as stable once they have changed by less than 1% in each of settleSamples samples. settleLimit
	// bounds the wait for that.
	settleSamples = 5
	settleLimit   = 3 * time.Minute
	// firingJobs is the number of jobs due in sequence around the crash, which show when the server resumes firing.
	firingJobs  = 3000
	crashAfter  = 2 * time.Second
	crashRetry  = 2 * time.Millisecond
	firingAhead = 2 * time.Second
)

// runStore fills a server with jobs due in the far future. It measures the intake rate, memory and disk use, and the time
// from a restart after kill -9 until jobs fire again.
func runStore(ctx context.Context, s *session) ([]Result, error) {
	r := s.result(s.n)
	if err := s.fill(ctx, &r); err != nil {
		return nil, err
	}
	if err := s.crash(ctx, &r); err != nil {
		return nil, err
	}
	s.log.Info("checking that all jobs are stored")
	return []Result{r}, s.audit(ctx, &r)
}

// fill creates the jobs and measures their intake rate and their memory and disk use.
func (s *session) fill(ctx context.Context, r *Result) error {
	empty, err := diskBytes(s.fleet.dir)
	if err != nil {
		return err
	}
	due := uniform(time.Now().Add(storeAhead), storeSpan, s.n)
	p, err := s.measure(ctx, func() error { return s.createTimingTenths(ctx, r, s.plan(s.n, due)) })
	if err != nil {
		return err
	}
	s.log.Info("created jobs", "n", s.n, "took", p.elapsed().String())
	full, memory, err := s.settled(ctx)
	if err != nil {
		return err
	}
	r.cost(p, s.n)
	r.JobsPerSecond = perSecond(s.n, p.elapsed())
	r.DiskBytesPerJob = ratio(float64(full-empty), float64(s.n))
	r.ServerRSSMB = megabytes(memory)
	return nil
}

// createTimingTenths creates the jobs of p and records the intake rates of their first and last tenth in r. Each tenth starts
// and ends with no request in flight, so that the two rates are comparable.
func (s *session) createTimingTenths(ctx context.Context, r *Result, p *plan) (err error) {
	create := func(first, end int) (rate *float64, err error) {
		if first == end {
			return nil, nil
		}
		start := time.Now()
		if err := createBatches(ctx, s.producers, &creates{plan: p, first: first, end: end, print: &s.print}); err != nil {
			return nil, err
		}
		return perSecond(end-first, time.Since(start)), nil
	}
	tenth := p.n / 10
	if r.FirstTenthJobsPerSecond, err = create(0, tenth); err != nil {
		return err
	}
	if _, err := create(tenth, p.n-tenth); err != nil {
		return err
	}
	r.LastTenthJobsPerSecond, err = create(p.n-tenth, p.n)
	return err
}

// settled waits up to settleLimit for the server's disk and memory use to stabilize, and returns both in bytes.
func (s *session) settled(ctx context.Context) (disk, memory int64, err error) {
	calm := 0
	for start := time.Now(); calm < settleSamples && time.Since(start) < settleLimit; {
		if err := wait(ctx, s.waits.calm); err != nil {
			return 0, 0, err
		}
		nowDisk, err := diskBytes(s.fleet.dir)
		if err != nil {
			return 0, 0, err
		}
		u, err := s.usage(ctx)
		if err != nil {
			return 0, 0, err
		}
		if near(nowDisk, disk) && near(u.rssBytes, memory) {
			calm++
		} else {
			calm = 0
		}
		disk, memory = nowDisk, u.rssBytes
	}
	return disk, memory, nil
}

// near reports whether two values differ by less than 1%.
func near(a, b int64) bool { return math.Abs(float64(a-b)) < 0.01*float64(b) }

// crash kills the server while jobs fall due, starts it again, and measures the time from its start until the first receipt.
func (s *session) crash(ctx context.Context, r *Result) error {
	start := time.Now().Add(firingAhead)
	l := newLedger(s.plan(firingJobs, uniform(start, s.waits.firing, firingJobs)), firingJobs)
	if err := createBatches(ctx, s.producers, &creates{plan: l.plan, ledger: l, print: &s.print}); err != nil {
		return err
	}
	w := newWorkers(s.consumers, l, 0)
	w.retryPause = crashRetry
	var restarted time.Time
	_, err := s.drive(ctx, l, w.run, start.Add(s.waits.firing), func(ctx context.Context) error {
		if err := wait(ctx, time.Until(start.Add(crashAfter))); err != nil {
			return err
		}
		if err := s.fleet.kill(); err != nil {
			return err
		}
		s.log.Info("killing and restarting the server")
		restarted = time.Now()
		return s.fleet.start(ctx)
	})
	if err != nil {
		return fmt.Errorf("restart: %w", err)
	}
	r.judge(l.close())
	r.RestartSeconds = firstAfter(l.receipts(), restarted)
	return nil
}

// firstAfter returns the seconds from t to the first delivery after it, or nil if there is none.
func firstAfter(receipts []receipt, t time.Time) *float64 {
	first := int64(math.MaxInt64)
	for _, r := range receipts {
		if at := r.atUS(); at >= t.UnixMicro() {
			first = min(first, at)
		}
	}
	if first == math.MaxInt64 {
		return nil
	}
	return rounded(float64(first-t.UnixMicro()) / 1e6)
}
