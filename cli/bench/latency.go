package bench

import (
	"cmp"
	"math"
	"slices"
)

// Quantiles summarizes a distribution, in milliseconds.
type Quantiles struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

// quantiles sorts samples, which are in microseconds, and returns their exact nearest-rank quantiles, or nil if there are none.
func quantiles(samplesUS []int32) *Quantiles {
	if len(samplesUS) == 0 {
		return nil
	}
	slices.Sort(samplesUS)
	ms := func(q float64) float64 {
		rank := int(math.Ceil(q*float64(len(samplesUS)))) - 1
		return float64(samplesUS[max(0, rank)]) / 1000
	}
	return &Quantiles{P50: ms(0.5), P99: ms(0.99), Max: ms(1)}
}

// overtaking measures the deviation from oldest-first delivery: for each receipt, how much later the job was due than the oldest
// job not yet received. Perfect order gives all zeros.
func overtaking(receipts []receipt) *Quantiles {
	slices.SortFunc(receipts, func(a, b receipt) int {
		return cmp.Or(cmp.Compare(a.atUS(), b.atUS()), cmp.Compare(a.dueMS, b.dueMS)) // the order within one response is not checked
	})
	by := make([]int32, len(receipts))
	oldest := int64(math.MaxInt64)
	for i := len(receipts) - 1; i >= 0; i-- {
		oldest = min(oldest, receipts[i].dueMS)
		by[i] = int32(min((receipts[i].dueMS-oldest)*1000, math.MaxInt32))
	}
	return quantiles(by)
}

// recovery returns the number of seconds from endMS (Unix milliseconds) to the last second whose p99 lateness exceeded limitUS,
// or 0 if there is no such second.
func recovery(receipts []receipt, endMS int64, limitUS int32) float64 {
	seconds := map[int64][]int32{}
	for _, r := range receipts {
		if since := r.atUS() - endMS*1000; since >= 0 {
			seconds[since/1e6] = append(seconds[since/1e6], r.latenessUS)
		}
	}
	last := 0.0
	for s, samples := range seconds {
		if q := quantiles(samples); q.P99*1000 > float64(limitUS) {
			last = max(last, float64(s+1))
		}
	}
	return last
}
