package bench

import (
	"context"
	"fmt"
	"strconv"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// backlogPart is the divisor for the smaller backlog that is measured first, as the baseline.
	backlogPart = 10
	// backlogClaim is the size of each timed claim, and backlogPause is the pause between two claims.
	backlogClaim = 100
	backlogPause = 20 * time.Millisecond
	// backlogPerMS is the number of jobs due per millisecond. It is close to the creation rate, so no job is long overdue.
	backlogPerMS = 20
)

// runBacklog measures memory and claim latency with a tenth of the jobs ready in one queue, and again with all of them. Workers
// then run every job, oldest first.
func runBacklog(ctx context.Context, s *session) ([]Result, error) {
	through, err := s.runThrough(ctx, max(1, s.n/backlogPart))
	if err != nil {
		return nil, err
	}
	start := time.Now().UnixMilli()
	p := s.plan(s.n, func(i int) int64 { return start + int64(i/backlogPerMS) })
	// Use a separate queue, because the server may not have noticed yet that the previous workers have left.
	p.queues = []string{s.queuePrefix + "backlog"}
	l := newLedger(p, s.n)
	w := newWorkers(s.consumers, l, duePace)
	var results []Result
	first, claimed := 0, 0
	for _, end := range []int{max(1, s.n/backlogPart), s.n} {
		r := s.result(end)
		r.Variant = thousands(int64(end)) + " ready"
		if err := s.pile(ctx, &r, l, first, end, end-claimed); err != nil {
			return nil, err
		}
		n, err := s.timeClaims(ctx, &r, w, claimed)
		if err != nil {
			return nil, err
		}
		if err := s.noteMemory(ctx, &r); err != nil {
			return nil, err
		}
		first, claimed = end, claimed+n
		results = append(results, r)
	}
	part, whole := &results[0], &results[1]
	part.judge(through)
	whole.MemoryGrowth = growth(part.ServerRSSMB, whole.ServerRSSMB)
	whole.PeakMemoryGrowth = growth(part.ServerPeakRSSMB, whole.ServerPeakRSSMB)
	if part.ClaimMS != nil && whole.ClaimMS != nil {
		whole.ClaimGrowth = growth(&part.ClaimMS.P99, &whole.ClaimMS.P99)
	}
	s.log.Info("workers come", "n", s.n-claimed)
	return results, s.clear(ctx, whole, l, claimed)
}

// runThrough creates and runs n unrelated jobs. The server's caches fill as it works, regardless of the backlog, and both
// measurements must see them full.
func (s *session) runThrough(ctx context.Context, n int) (tally, error) {
	s.log.Info("running jobs to warm the caches", "n", n)
	start := time.Now()
	l := newLedger(s.plan(n, at(start)), n)
	_, err := s.drive(ctx, l, newWorkers(s.consumers, l, duePace).run, start, func(ctx context.Context) error {
		return createBatches(ctx, s.producers, &creates{plan: l.plan, end: n, ledger: l, print: &s.print})
	})
	return l.close(), err
}

// growth returns the ratio of two measurements, or nil if either is unknown.
func growth(a, b *float64) *float64 {
	if a == nil || b == nil {
		return nil
	}
	return ratio(*b, *a)
}

// pile creates the already due jobs first to end-1 of l, and waits until the given number are ready and the server is idle.
func (s *session) pile(ctx context.Context, r *Result, l *ledger, first, end, ready int) error {
	s.log.Info("creating jobs", "n", end-first)
	p, err := s.measure(ctx, func() error {
		if err := createBatches(ctx, s.producers, &creates{plan: l.plan, first: first, end: end, ledger: l, print: &s.print}); err != nil {
			return err
		}
		return s.allReady(ctx, ready, later(time.UnixMilli(l.plan.due(end-1)), time.Now()))
	})
	if err != nil {
		return err
	}
	r.cost(p, end-first)
	r.CreateJobsPerSecond = perSecond(end-first, p.elapsed())
	if s.fleet != nil {
		_, _, err = s.settled(ctx)
	}
	return err
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// timeClaims claims and completes executions for the session's span and returns their number. before is the number that were
// claimed earlier.
func (s *session) timeClaims(ctx context.Context, r *Result, w *workers, before int) (n int, err error) {
	claim := &carillonv1.ClaimRequest{Worker: w.name, Queues: w.ledger.plan.queues, MaxExecutions: backlogClaim}
	done := &carillonv1.CompleteRequest{Worker: w.name}
	var took []int32
	for began := time.Now(); time.Since(began) < s.span && n < r.N/2; {
		claim.ClaimId = strconv.FormatUint(w.ledger.plan.seed, 36) + "-" + strconv.Itoa(r.N) + "-" + strconv.Itoa(len(took))
		asked := time.Now()
		leases, err := w.claim(ctx, claim)
		if err != nil {
			return n, err
		}
		took = append(took, int32(time.Since(asked).Microseconds()))
		if len(leases) == 0 {
			return n, fmt.Errorf("claim: no execution was returned although %d are ready", r.N-before-n)
		}
		if err := w.complete(ctx, done, w.ledger.receive(time.Now(), leases)); err != nil {
			return n, err
		}
		n += len(leases)
		if err := wait(ctx, backlogPause); err != nil {
			return n, err
		}
	}
	r.ClaimMS = quantiles(took)
	s.log.Info("measured claim latency", "ready", r.N-before-n, "took", spread(r.ClaimMS))
	return n, nil
}

// noteMemory records the server's current and peak memory. The current value depends on the garbage collector's cycle and on
// what compactions left in the block cache. The peak is what a machine must provide.
func (s *session) noteMemory(ctx context.Context, r *Result) error {
	u, err := s.usage(ctx)
	if err != nil {
		return err
	}
	r.ServerRSSMB = megabytes(u.rssBytes)
	if err := s.notePeakMemory(r); err != nil {
		return err
	}
	s.log.Info("server memory", "now", number(r.ServerRSSMB, " MB"), "peak", number(r.ServerPeakRSSMB, " MB"))
	return nil
}

// clear runs the remaining jobs of l and checks all of them. The result keeps the backlog's memory figures, and omits lateness,
// which is meaningless here.
func (s *session) clear(ctx context.Context, r *Result, l *ledger, claimed int) error {
	began := time.Now()
	end, err := s.drive(ctx, l, newWorkers(s.consumers, l, duePace).run, began, func(context.Context) error { return nil })
	if err != nil {
		return err
	}
	r.judge(l.close())
	r.JobsPerSecond = perSecond(s.n-claimed-r.Lost, end.Sub(began))
	return nil
}
