package backlog

import (
	"math"
	"slices"
)

const (
	// windowMS is the longest period over which growth is measured, and minSpanMS the shortest.
	windowMS  = 15_000
	minSpanMS = 2000
)

// Trend measures how fast the number of late jobs changes. The zero value is ready.
type Trend struct{ samples []sample }

type sample struct{ atMS, jobs int64 }

// Observe records a sample and returns the recent growth in jobs per second, if it is known. The measurement starts again whenever the
// node keeps up or cannot count all of its late jobs.
func (t *Trend) Observe(nowMS int64, late Late) (perSecond int64, ok bool) {
	if late.Jobs == 0 || late.IsPartial {
		t.samples = nil
		return 0, false
	}
	t.samples = slices.DeleteFunc(t.samples, func(s sample) bool { return s.atMS > nowMS || nowMS-s.atMS > windowMS })
	if n := len(t.samples); n == 0 || nowMS-t.samples[n-1].atMS >= minSpanMS {
		t.samples = append(t.samples, sample{nowMS, late.Jobs})
	}
	first := t.samples[0]
	if nowMS-first.atMS < minSpanMS {
		return 0, false
	}
	return int64(math.Round(float64(late.Jobs-first.jobs) * 1000 / float64(nowMS-first.atMS))), true
}
