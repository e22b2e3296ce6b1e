package bench

import (
	"context"
	"fmt"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// duePace makes the workers of a heavy load claim in batches. The delay is included in the measured lateness.
	duePace = 10 * time.Millisecond
	// foresight is the safety factor on the creation time that is estimated from the warm-up, which is too short to include compactions.
	foresight = 2
	// workersAhead is how long before the first due time the workers start claiming.
	workersAhead = time.Second
	// maxOutage bounds Config.Outage.
	maxOutage = 5 * time.Minute
)

func runDue(ctx context.Context, s *session) ([]Result, error) {
	return s.duePhases(ctx, duePace, nil)
}

func runLateness(ctx context.Context, s *session) ([]Result, error) {
	return s.duePhases(ctx, 0, nil)
}

// runBurst makes all jobs due within one second, and measures unrelated calls while they run.
func runBurst(ctx context.Context, s *session) ([]Result, error) {
	p := &prober{api: s.observers, session: s}
	if err := p.prepare(ctx); err != nil {
		return nil, err
	}
	return s.duePhases(ctx, duePace, p)
}

// duePhases creates the session's jobs, due evenly over its span, and measures their execution. If other is not nil, it makes
// unrelated calls from the first due time until the last completion.
func (s *session) duePhases(ctx context.Context, pace time.Duration, other *prober) ([]Result, error) {
	r := s.result(s.n)
	if s.goWorker {
		r.Variant = "Go worker"
	}
	if err := s.limitQueues(ctx); err != nil {
		return nil, err
	}
	speed, err := s.warmUp(ctx)
	if err != nil {
		return nil, err
	}
	start := s.foresee(s.n, speed)
	l := newLedger(s.plan(s.n, uniform(start, s.span, s.n)), s.n)
	if err := s.createDue(ctx, &r, l, start); err != nil {
		return nil, err
	}
	var beside []func(context.Context) error
	if other != nil {
		beside = append(beside, func(ctx context.Context) error { return other.run(ctx, start, l.finished) })
	}
	if _, err := s.measureDue(ctx, &r, l, start, pace, beside...); err != nil {
		return nil, err
	}
	if other != nil {
		r.OvertakenMS = overtaking(l.receipts())
		other.report(&r)
	}
	return []Result{r}, nil
}

// limitQueues gives each of the session's queues its concurrency limit, if it has one.
func (s *session) limitQueues(ctx context.Context) error {
	if s.queueConcurrency == 0 {
		return nil
	}
	for _, name := range s.plan(1, at(time.Time{})).queues {
		queue := &carillonv1.Queue{Name: name, Concurrency: uint32(s.queueConcurrency)}
		if _, err := s.admin.queues.CreateQueue(ctx, &carillonv1.CreateQueueRequest{Queue: queue}); err != nil {
			return fmt.Errorf("limit the concurrency of queue %s: %w", name, err)
		}
	}
	return nil
}

// foresee returns a first due time that leaves enough time to create n jobs at the given speed.
func (s *session) foresee(n int, speed float64) time.Time {
	creates := time.Duration(foresight * float64(n) / speed * float64(time.Second))
	return time.Now().Add(creates + s.waits.lead + workersAhead)
}

// createDue creates the jobs of l, the first of which is due at start.
func (s *session) createDue(ctx context.Context, r *Result, l *ledger, start time.Time) error {
	s.log.Info("creating jobs", "n", l.plan.n, "due", start.UTC().Format(time.RFC3339))
	all := &creates{plan: l.plan, ledger: l, print: &s.print}
	p, err := s.measure(ctx, func() error { return createBatches(ctx, s.producers, all) })
	if err != nil {
		return err
	}
	if late := time.Since(start.Add(-workersAhead)); late > 0 {
		return fmt.Errorf("create %d jobs: took %v, %v longer than planned, so they are already due", l.plan.n, p.elapsed(), late)
	}
	c := p.cost(l.plan.n)
	r.CreateJobsPerSecond = perSecond(l.plan.n, p.elapsed())
	r.CreateCPUMicrosPerJob, r.CreateKeysPerJob = c.cpu, c.keys
	return nil
}

// measureDue runs the jobs of l, which are due over the session's span from start, with beside running concurrently. It records
// the cost, the outcome of the checks and the lateness in r.
func (s *session) measureDue(ctx context.Context, r *Result, l *ledger, start time.Time, pace time.Duration,
	beside ...func(context.Context) error) (p phase, err error) {
	if err := wait(ctx, time.Until(start.Add(-workersAhead))); err != nil {
		return p, err
	}
	if p.from, err = s.usage(ctx); err != nil {
		return p, err
	}
	s.log.Info("waiting for jobs to come due", "n", l.plan.n, "over", s.span.String())
	own := newWorkers(s.consumers, l, pace)
	own.most = s.claimMax
	workers := own.run
	if s.goWorker {
		workers = newGoWorkers(s.endpoints.worker, l, s.log).run
	}
	resume, catching := start.Add(s.outage), &catchUp{session: s}
	if s.outage > 0 {
		beside = append(beside, func(ctx context.Context) error { return catching.run(ctx, resume) })
		if err := wait(ctx, time.Until(resume)); err != nil {
			return p, err
		}
	}
	nothing := func(context.Context) error { return nil }
	end, err := s.drive(ctx, l, workers, start.Add(max(s.span, s.outage)), nothing, beside...)
	if err != nil {
		return p, err
	}
	if p.to, err = s.usage(ctx); err != nil {
		return p, err
	}
	items := l.plan.items()
	r.cost(p, items)
	r.judge(l.close())
	r.JobsPerSecond = perSecond(items-r.Lost, end.Sub(start))
	r.LatenessMS = quantiles(l.lateness())
	if s.outage > 0 {
		receipts := l.receipts()
		r.RecoverySeconds = rounded(recovery(receipts, resume.UnixMilli(), peakLimitUS))
		catching.report(r, receipts, s.span-s.outage)
	}
	return p, s.notePeakMemory(r)
}
