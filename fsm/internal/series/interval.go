package series

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The occurrences of an interval schedule are the times anchor + k * interval, for any
// integer k, that lie in [start, end].

// gridFrom is the first nominal instant of e at or after from; ok is false when the schedule has none.
func gridFrom(e *storagev1.Every, from int64) (at int64, ok bool) {
	if e.StartMs != 0 {
		from = max(from, e.StartMs)
	}
	// Instants and intervals are bounded (validEvery), so that nothing here overflows.
	at = from + FloorMod(e.AnchorMs-from, e.IntervalMs)
	if e.EndMs != 0 && at > e.EndMs || at > bound.MaxInstantMS {
		return 0, false
	}
	return at, true
}

// EveryAfter returns the first occurrence after afterMS of an interval schedule, which
// must have an anchor. ok is false if there is none. It ignores max_runs.
func EveryAfter(e *storagev1.Every, afterMS int64) (atMS int64, ok bool) {
	return gridFrom(e, afterMS+1)
}

// gridUpTo is the last nominal instant of e at or before to.
func gridUpTo(e *storagev1.Every, to int64) (at int64, ok bool) {
	if e.EndMs != 0 {
		to = min(to, e.EndMs)
	}
	at = to - FloorMod(to-e.AnchorMs, e.IntervalMs)
	return at, at >= e.StartMs || e.StartMs == 0
}

// gridCount returns the number of occurrences in [from, to]. Both bounds must be
// occurrences.
func gridCount(e *storagev1.Every, from, to int64) uint64 {
	if to < from {
		return 0
	}
	return uint64((to-from)/e.IntervalMs) + 1
}

func FloorMod(a, m int64) int64 {
	if r := a % m; r < 0 {
		return r + m
	} else {
		return r
	}
}

// SameInstants reports whether two schedules have the same occurrences, ignoring their
// start and end.
func SameInstants(a, b *storagev1.Schedule) bool {
	if a.GetEvery() != nil && b.GetEvery() != nil {
		return a.Every.IntervalMs == b.Every.IntervalMs && FloorMod(a.Every.AnchorMs-b.Every.AnchorMs, a.Every.IntervalMs) == 0
	}
	names := func(c *storagev1.Cron) []byte {
		c = c.CloneVT()
		c.StartMs, c.EndMs, c.MaxRuns = 0, 0, 0
		return rows.MustEncode(c.MarshalVT())
	}
	return a.GetCron() != nil && b.GetCron() != nil && bytes.Equal(names(a.Cron), names(b.Cron))
}

// GridAfter returns up to limit occurrences of e in (after, to], and the time up to
// which that list is complete.
func GridAfter(e *storagev1.Every, after, to int64, limit int) (instants []int64, handedMS int64) {
	for at, ok := gridFrom(e, after+1); ok && at <= to; at, ok = gridFrom(e, at+1) {
		if len(instants) == limit {
			return instants, instants[limit-1]
		}
		instants = append(instants, at)
	}
	return instants, to
}

// CountEvery counts the instants of an interval schedule.
func CountEvery(e *storagev1.Every, fromMS, toMS int64) uint64 {
	first, ok := gridFrom(e, fromMS+1)
	last, any := gridUpTo(e, toMS)
	if !ok || !any {
		return 0
	}
	return gridCount(e, first, last)
}
