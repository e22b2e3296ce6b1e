package expand

import (
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A handover continues a horizon that was computed with other time zone data, so that each occurrence runs once. The state
// machine knows only instants. If an occurrence has run and the new data puts it an hour later, the state machine would
// run it again; if the new data moves a pending one before the watermark, it would never run. The evaluator therefore
// omits the former and carries the latter over at its stored time.

const (
	// An occurrence that is due within imminentMS keeps its stored time. It may fall due before the expansion is applied,
	// and the state machine would then keep it in addition to its replacement.
	imminentMS = 60_000
	// maxCarried leaves room in a horizon for the evaluator's own instants.
	maxCarried = maxHorizon - horizon
)

// handOver returns the instants after fromMS that keep their stored times, and sets resumeMS. It does nothing unless other time
// zone data has moved an occurrence around the point of the handover.
func (x *expansion) handOver(fromMS int64) (carried []int64, err error) {
	j, h := x.job, x.job.Horizon
	if v := h.GetZoneVersion(); v == "" || v == x.ZoneVersion {
		return nil, nil
	}
	if len(h.NextMs) > 0 { // Fast path: most time zones are the same in both versions.
		own, err := x.instants(j.Schedule.Cron, j.WatermarkMs, len(h.NextMs))
		if err != nil || slices.Equal(own, h.NextMs) {
			return nil, err
		}
	}
	p, err := x.pair(j)
	if err != nil {
		return nil, err
	}
	p.project()
	kept, resumeMS := p.cut(j, x.keepUntil())
	x.resumeMS = resumeMS
	return within(kept, fromMS, math.MaxInt64-1), nil
}

// keepUntil is the nominal time up to which occurrences keep their stored times.
func (x *expansion) keepUntil() int64 {
	switch j := x.job; {
	case !series.IsOlder(j, x.ZoneVersion): // The horizon is extended, not replaced.
		return j.Horizon.ToMs
	case j.TimerMs == 0 && j.NextMs == 0: // Occurrences delayed by a pause follow the newer data.
		return j.WatermarkMs
	default:
		return x.nowMS + imminentMS - j.Schedule.OffsetMs
	}
}

// project extends the stored instants, using the last shift, until the evaluator's next instant comes after them. This is
// needed when a horizon ends among occurrences whose interval is smaller than the shift.
func (p *pairing) project() {
	for n := len(p.stored); p.complete && n < len(p.own) && p.own[n] <= p.stored[n-1]; n++ {
		p.stored = append(p.stored, p.own[n]-p.shift(n-1))
	}
}

// cut divides the occurrences: those in kept run at their stored times, and all others are the evaluator's instants after
// resumeMS. An occurrence is kept if either of its times is at or before untilMS, or if its new time is not after the occurrence
// before it. Both results are zero if nothing up to the cut has moved.
func (p *pairing) cut(j *storagev1.Job, untilMS int64) (kept []int64, resumeMS int64) {
	last, moved := j.WatermarkMs, false
	for i, at := range p.stored {
		own := p.own[i]
		if min(at, own) > untilMS && own > last && at > j.WatermarkMs || len(kept) == maxCarried {
			break
		}
		// After an update through a node with older data, the horizon may name an occurrence again that has run at its new time.
		mayHaveRun := !p.hasLastRun && j.Runs > 0 && own <= j.WatermarkMs
		if at > j.WatermarkMs && !mayHaveRun {
			kept, last = append(kept, at), at
		}
		resumeMS, moved = max(last, own), moved || at != own
	}
	if !moved {
		return nil, 0
	}
	return kept, resumeMS
}

// prepend puts carried instants before those of h, with the ranges that the old horizon skips among them.
func prepend(h *storagev1.Horizon, carried []int64, old *storagev1.Horizon, fromMS int64) {
	if len(carried) == 0 {
		return
	}
	var skipped []*storagev1.RangeVerdict
	for _, v := range old.Skipped {
		if v.FromMs > fromMS && v.ToMs <= carried[len(carried)-1] && len(skipped)+len(h.Skipped) < maxHorizon {
			skipped = append(skipped, v)
		}
	}
	h.NextMs, h.Skipped = slices.Concat(carried, h.NextMs), append(skipped, h.Skipped...)
}
