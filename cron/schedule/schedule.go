// Package schedule evaluates cron schedules in their stored form. It compiles a stored
// schedule and computes its horizon: the next occurrences and the skipped ranges
// between them, which commands carry to the state machine.
//
// The package connects cron, which knows nothing of storage records, to its two
// callers: rpc, which validates, previews and creates jobs, and the shard leader's
// expander. Both must compute the same results and neither may import the other. The
// code cannot live in fsm, which never evaluates cron patterns.
//
// The package does not track which occurrences a job has had; callers pass the
// starting time. Everything in it is safe for concurrent use. It starts no goroutines
// and reads no clock, and its only state is each [Calendar]'s bounded cache of
// compiled schedules.
//
// The package is not stable: any release may change it.
package schedule

import (
	"cmp"
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// MaxHorizon limits the number of occurrences, and of skipped ranges, in a
	// horizon.
	MaxHorizon = 64
	// enoughSkipped is the number of skipped occurrences after which a horizon ends
	// early, so that computing it takes only milliseconds.
	enoughSkipped = 10_000
	// guardMS is how far a horizon reaches beyond its last instant where the schedule names nothing for twice as long. A node with
	// other time zone data continues from the horizon's end, and would otherwise find the last occurrence again, an hour later.
	guardMS = 60 * 60 * 1000
)

// Reasons why a range of occurrences does not fire. These strings are stored.
const (
	whyExcluded = "skipped_excluded"
	whyGap      = "skipped_gap"
)

// Compile returns the compiled form of a stored schedule, from the cache if possible.
// It ignores max_runs. Errors are [*cron.FieldError].
func (cal *Calendar) Compile(c *storagev1.Cron) (*cron.Schedule, error) {
	key := keyOf(c)
	if s := cal.compiled.get(key); s != nil {
		return s, nil
	}
	s, err := cal.data.Compile(specOf(c))
	if err != nil {
		return nil, err
	}
	cal.compiled.put(key, s)
	return s, nil
}

func specOf(c *storagev1.Cron) cron.Spec {
	return cron.Spec{
		Lines: c.Lines,
		Zone:  cmp.Or(c.Zone, "UTC"),
		Rules: cron.Rules{Gap: cron.Gap(min(c.Gap, math.MaxUint8)), Repeat: cron.Repeat(min(c.Repeat, math.MaxUint8))},
		Exclude: cron.Exclusions{
			Dates: c.ExcludeDates, Weekdays: c.ExcludeWeekdays, Lines: c.ExcludeLines,
		},
		Start: optionalTime(c.StartMs), End: optionalTime(c.EndMs),
	}
}

func optionalTime(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// Horizon returns the next n occurrences of c after fromMS, at most MaxHorizon. It
// also lists the ranges skipped up to the last of them, or up to the schedule's end if
// there are no more. If many occurrences are skipped, it may return fewer than n
// although the schedule has not ended; call it again from to_ms for more. In zones
// other than UTC, to_ms may be up to an hour after the last occurrence.
//
// Skipped ranges are ordered by their start. Occurrences lost to a daylight saving gap
// have no instant of their own and are recorded at the first instant after the gap, at
// which another pattern may fire. Consecutive gaps form one range, which may lie
// inside a range of exclusions. A range always has its full extent, but its count of
// excluded occurrences stops at 10,000.
func (cal *Calendar) Horizon(c *storagev1.Cron, fromMS int64, n int) (*storagev1.Horizon, error) {
	s, err := cal.Compile(c)
	if err != nil {
		return nil, err
	}
	n = min(n, MaxHorizon)
	h := &storagev1.Horizon{ToMs: fromMS, ZoneVersion: cal.data.Version(), NextMs: make([]int64, 0, n)}
	// skipped holds the ranges since the last occurrence, and counted is the number of
	// occurrences skipped since fromMS.
	var skipped []*skippedRange
	counted, full := 0, false
	for e := range s.Walk(time.UnixMilli(fromMS)) {
		if full {
			if e.At.UnixMilli() > h.ToMs+2*guardMS {
				h.ToMs += guardMS
			}
			return h, nil
		}
		if e.Verdict != cron.Fires {
			skipped = fold(skipped, &e)
			counted += e.Count
			continue
		}
		at := e.At.UnixMilli()
		if !add(h, skipped, at-1000) {
			return h, nil
		}
		h.NextMs, h.ToMs, skipped = append(h.NextMs, at), at, nil
		if full = len(h.NextMs) == n; full && s.Zone().Name() == "UTC" || counted >= enoughSkipped {
			return h, nil
		}
	}
	if end := max(fromMS, s.End().UnixMilli()); add(h, skipped, end) {
		h.ToMs, h.Ended = end, true
	}
	return h, nil
}

// skippedRange is a range of skipped occurrences. open means that counting stopped
// before its end.
type skippedRange struct {
	verdict storagev1.RangeVerdict
	open    bool
}

// fold merges e into the ranges skipped since the last occurrence. There is at most
// one range for gaps and one for exclusions.
func fold(skipped []*skippedRange, e *cron.Event) []*skippedRange {
	why := whyExcluded
	if e.Verdict == cron.InGap {
		why = whyGap
	}
	for _, s := range skipped {
		if v := &s.verdict; v.Why == why {
			v.ToMs, v.Count = e.LastAt.UnixMilli(), v.Count+uint64(e.Count)
			return skipped
		}
	}
	return append(skipped, &skippedRange{open: e.Open, verdict: storagev1.RangeVerdict{
		FromMs: e.At.UnixMilli(), ToMs: e.LastAt.UnixMilli(), Count: uint64(e.Count), Why: why,
	}})
}

// add appends the skipped ranges to the horizon, ending open ones at untilMS. It
// returns false, and changes nothing, if they do not fit.
func add(h *storagev1.Horizon, skipped []*skippedRange, untilMS int64) bool {
	if len(h.Skipped)+len(skipped) > MaxHorizon {
		return false
	}
	for _, s := range skipped {
		if s.open {
			s.verdict.ToMs = untilMS
		}
		h.Skipped = append(h.Skipped, &s.verdict)
	}
	return true
}

// Pass counts the occurrences of c in (fromMS, untilMS], up to limit, and returns the
// first and last that it counted. more reports whether the limit cut the count short.
// It is used for missed periods that are skipped as a whole.
func (cal *Calendar) Pass(c *storagev1.Cron, fromMS, untilMS int64, limit int) (firstMS, lastMS int64, count uint64, more bool, err error) {
	s, err := cal.Compile(c)
	if err != nil {
		return 0, 0, 0, false, err
	}
	for o := range s.All(time.UnixMilli(fromMS)) {
		at := o.At.UnixMilli()
		if at > untilMS {
			break
		}
		if count == uint64(limit) {
			return firstMS, lastMS, count, true, nil
		}
		if lastMS = at; count == 0 {
			firstMS = at
		}
		count++
	}
	return firstMS, lastMS, count, false, nil
}
