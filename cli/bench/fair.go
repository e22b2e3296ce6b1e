package bench

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"
)

const (
	rivalTenants = 10
	priorities   = 10
	// fairFrom is the initial fraction of deliveries that is ignored, because not all jobs are ready yet.
	fairFrom = 0.02
	// fairWindow is the period over which the shares must hold.
	fairWindow = 10 * time.Second
	// fairJobs is enough for a fairWindow: the ordinary tenants run out of priority 9 after 15 % of all deliveries.
	fairJobs = 450_000
	// Workers are the bottleneck: each claim loop gets fairClaim executions per fairPace, 5,000 per second in total.
	fairClaim = 25
	fairPace  = 20 * time.Millisecond
)

// priorityWeights holds the weights for priorities 0 to 9 that docs/guides/fairness-and-limits.md documents.
var priorityWeights = [priorities]float64{2, 3, 5, 7, 10, 15, 22, 33, 50, 75}

// rivalOf returns the tenant of job i. Eleven of every twenty jobs belong to the flooding tenant.
func rivalOf(i int) int { return max(0, i/priorities%20-rivalTenants) }

// rivalPriority is the priority of job i.
func rivalPriority(i int) uint32 { return uint32(i % priorities) }

// Share is the fraction of deliveries that one tenant or priority received, and how long its jobs waited.
type Share struct {
	Of string `json:"of"`
	// Declared is the configured share and Had the share received, both in percent.
	Declared float64    `json:"declared_percent"`
	Had      float64    `json:"had_percent"`
	WaitMS   *Quantiles `json:"wait_ms"`
}

func (s *Share) words() string {
	return fmt.Sprintf("%s %% of %s %% declared, wait %s", number(&s.Had, ""), number(&s.Declared, ""), spread(s.WaitMS))
}

// runFair makes all jobs ready before it starts the workers, and measures the shares while every class has a backlog.
func runFair(ctx context.Context, s *session) ([]Result, error) {
	r := s.result(s.n)
	speed, err := s.warmUp(ctx)
	if err != nil {
		return nil, err
	}
	start := s.foresee(s.n, speed)
	p := s.plan(s.n, at(start))
	p.rivals = true
	l := newLedger(p, s.n)
	if err := s.createDue(ctx, &r, l, start); err != nil {
		return nil, err
	}
	if err := s.allReady(ctx, s.n, start); err != nil {
		return nil, err
	}
	s.claimMax = fairClaim
	if _, err := s.measureDue(ctx, &r, l, time.Now(), fairPace); err != nil {
		return nil, err
	}
	r.fairness(l)
	return []Result{r}, nil
}

// allReady waits until at least n jobs are ready and the count has stopped growing. The jobs are due at start.
func (s *session) allReady(ctx context.Context, n int, start time.Time) error {
	if err := wait(ctx, time.Until(start)); err != nil {
		return err
	}
	for before := 0.0; time.Since(start) < s.waits.stall; {
		u, err := s.usage(ctx)
		if err != nil {
			return err
		}
		ready := u.metrics[metricReady]
		if ready >= float64(n) && ready == before {
			return nil
		}
		before = ready
		if err := wait(ctx, s.waits.calm); err != nil {
			return err
		}
	}
	return fmt.Errorf("%d jobs are not ready %v after they were due", n, s.waits.stall)
}

// served is one delivery.
type served struct{ item, waitUS int }

// fairness computes the shares over the period in which every tenant had ready jobs of every priority.
func (r *Result) fairness(l *ledger) {
	var all []served
	left := map[[2]int]int{}
	for i, a := range l.settled() {
		if a.attempt != 0 {
			all = append(all, served{i, int(a.latenessUS)})
			left[classOf(i)]++
		}
	}
	slices.SortFunc(all, func(a, b served) int { return cmp.Compare(a.waitUS, b.waitUS) })
	from := int(fairFrom * float64(len(all)))
	end := 0
	for ; end < len(all); end++ {
		who := classOf(all[end].item)
		if left[who]--; left[who] == 0 {
			break
		}
	}
	if end <= from {
		return // too few jobs, or the classes did not compete
	}
	r.StretchSeconds = rounded(float64(all[end-1].waitUS-all[from].waitUS) / 1e6)
	sum := 0.0
	for _, w := range priorityWeights {
		sum += w
	}
	for p := priorities - 1; p >= 0; p-- {
		declared := priorityWeights[p] / sum
		is := func(i int) bool { return int(rivalPriority(i)) == p }
		r.share("priority "+strconv.Itoa(p), all[from:end], declared, is)
		r.WaitFactor = rounded(max(value(r.WaitFactor), waitFactor(all[:end], declared, is)))
	}
	for t := range rivalTenants {
		name := tenantName(t)
		if t == 0 {
			name += ", which floods"
		}
		r.share("tenant "+name, all[from:end], 1.0/rivalTenants, func(i int) bool { return rivalOf(i) == t })
	}
}

// classOf returns the tenant and priority of an item.
func classOf(i int) [2]int { return [2]int{rivalOf(i), int(rivalPriority(i))} }

// share records the share of the deliveries in stretch that belong to one class, and its largest deviation from the declared
// share in any fairWindow.
func (r *Result) share(of string, stretch []served, declared float64, is func(item int) bool) {
	var waits []int32
	for _, d := range stretch {
		if is(d.item) {
			waits = append(waits, int32(d.waitUS))
		}
	}
	had := float64(len(waits)) / float64(len(stretch))
	r.Shares = append(r.Shares, Share{Of: of, Declared: *rounded(100 * declared), Had: *rounded(100 * had), WaitMS: quantiles(waits)})
	for _, window := range windows(stretch) {
		n := 0
		for _, d := range window {
			if is(d.item) {
				n++
			}
		}
		miss := math.Abs(float64(n)/float64(len(window))-declared) / declared
		r.UnfairPercent = rounded(max(value(r.UnfairPercent), 100*miss))
	}
}

// windows splits stretch into windows of length fairWindow and drops the remainder. A shorter stretch forms one window.
func windows(stretch []served) (parts [][]served) {
	for start := 0; start < len(stretch); {
		until := stretch[start].waitUS + int(fairWindow.Microseconds())
		if stretch[len(stretch)-1].waitUS < until {
			if parts == nil {
				parts = append(parts, stretch)
			}
			break
		}
		n, _ := slices.BinarySearchFunc(stretch[start:], until, func(d served, until int) int { return cmp.Compare(d.waitUS, until) })
		parts = append(parts, stretch[start:start+n])
		start += n
	}
	return parts
}

// waitFactor returns the worst ratio of actual to fair wait within a class. The fair wait of the class's k-th delivery ends when
// enough deliveries have been made for its share to amount to k.
func waitFactor(all []served, share float64, is func(item int) bool) (worst float64) {
	k := 0
	for i, d := range all {
		if is(d.item) {
			k++
			worst = max(worst, float64(i+1)*share/float64(k))
		}
	}
	return worst
}

func byUnfairness(r *Result) float64 { return value(r.UnfairPercent) }
