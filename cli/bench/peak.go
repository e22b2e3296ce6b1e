package bench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// The lengths of peak's phases, in units that are normally one second, and the load factor of the middle phase.
const (
	calmBefore = 5
	peakLength = 10
	calmAfter  = 35
	peakFactor = 10
	// rateUnits is the total load, as the number of time units that it would take at the base rate.
	rateUnits = calmBefore + peakFactor*peakLength + calmAfter
)

const (
	// peakCallers times peakItems exceeds the number of submissions that the server lets queue up.
	peakCallers = 192
	peakItems   = 1000
	// peakDelay is the time between a job's submission and its due time.
	peakDelay = 2 * time.Second
	// unsentAfter is how late a batch may be offered; a later one is counted as unsent instead.
	unsentAfter = time.Second
	// peakLimitUS is the p99 lateness at which the server counts as recovered: 1 s.
	peakLimitUS = 1_000_000
)

// runPeak submits jobs due two seconds ahead at the base rate, then at ten times that rate, then at the base rate again, whether
// or not the server keeps up. Rejected jobs are not retried, and every accepted job must run.
func runPeak(ctx context.Context, s *session) ([]Result, error) {
	unit := s.waits.peakUnit
	perUnit := int(float64(s.rate) * unit.Seconds())
	if s.n > 0 {
		perUnit = s.n / rateUnits
	}
	perUnit = max(1, perUnit)
	n := perUnit * rateUnits
	if _, err := s.warmUp(ctx); err != nil {
		return nil, err
	}
	start := time.Now().Add(workersAhead)
	offered := offers(start, perUnit, unit)
	l := newLedger(s.plan(n, func(i int) int64 { return offered(i).Add(peakDelay).UnixMilli() }), -1)
	r := s.result(n)
	from, err := s.usage(ctx)
	if err != nil {
		return nil, err
	}
	o := &offering{api: s.producers, creates: &creates{plan: l.plan, ledger: l, print: &s.print}, at: offered, items: min(peakItems, max(1, int(float64(perUnit)/unit.Seconds()/10)))}
	last := offered(n - 1).Add(peakDelay)
	end, err := s.drive(ctx, l, newWorkers(s.consumers, l, duePace).run, last, func(ctx context.Context) error {
		if err := o.run(ctx); err != nil {
			return err
		}
		l.expect(l.mayArrive())
		return nil
	})
	if err != nil {
		return nil, err
	}
	to, err := s.usage(ctx)
	if err != nil {
		return nil, err
	}
	t := l.close()
	r.judge(t)
	r.cost(phase{from, to}, t.completed)
	r.JobsPerSecond = perSecond(t.completed, end.Sub(start))
	receipts := l.receipts()
	r.LatenessMS = quantiles(l.lateness())
	peakEnd := start.Add((calmBefore+peakLength)*unit + peakDelay)
	r.RecoverySeconds = rounded(recovery(receipts, peakEnd.UnixMilli(), peakLimitUS))
	r.Shed, r.ShedWithoutHint, r.Unsent = &t.shed, &o.hintless, &o.unsent
	return []Result{r}, nil
}

// offers computes each job's submission time. The base rate is perUnit jobs per time unit.
func offers(start time.Time, perUnit int, unit time.Duration) func(i int) time.Time {
	units := func(i, rate int) time.Duration { return time.Duration(float64(i) / float64(rate) * float64(unit)) }
	before, peak := calmBefore*perUnit, peakFactor*peakLength*perUnit
	return func(i int) time.Time {
		switch {
		case i < before:
			return start.Add(units(i, perUnit))
		case i < before+peak:
			return start.Add(calmBefore*unit + units(i-before, peakFactor*perUnit))
		default:
			return start.Add((calmBefore+peakLength)*unit + units(i-before-peak, perUnit))
		}
	}
}

// offering is an open-loop producer: it submits each job once, at its planned time.
type offering struct {
	api     *api
	creates *creates
	at      func(i int) time.Time
	items   int // batch size: at most a tenth of a second's jobs at the base rate

	mu       sync.Mutex
	unsent   int
	hintless int // rejections without a retry hint
}

func (o *offering) run(ctx context.Context) error {
	var next atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for range peakCallers {
		group.Go(func() error {
			b := newBatch(o.creates, o.items)
			for {
				first := int(next.Add(int64(o.items))) - o.items
				if first >= o.creates.plan.n {
					return nil
				}
				if err := o.offer(ctx, b, first, min(first+o.items, o.creates.plan.n)); err != nil {
					return err
				}
			}
		})
	}
	return group.Wait()
}

// offer submits jobs first..end-1 at the planned time of the last one.
func (o *offering) offer(ctx context.Context, b *batch, first, end int) error {
	planned := o.at(end - 1)
	if time.Since(planned) > unsentAfter {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.unsent += end - first
		return nil
	}
	if err := wait(ctx, time.Until(planned)); err != nil {
		return err
	}
	b.load(first, end)
	if err := b.send(ctx, o.api); err != nil {
		return fmt.Errorf("offer jobs %d to %d: %w", first, end-1, err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for k, i := range b.numbers {
		refused := b.refusals[k]
		if refused.code == "resource_exhausted" { // a definite rejection
			o.creates.settled(i, shed)
		} else {
			o.creates.settled(i, unknown)
		}
		if !refused.hinted {
			o.hintless++
		}
	}
	return nil
}
