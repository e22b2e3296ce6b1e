// Package series computes a recurring job's occurrences, and which of them its catch-up policy
// runs. Commands, queries and the checker share it. It has no state.
//
// A recurring job's occurrences are computed from its interval, or read from its
// horizon, which lists all of them from the watermark to the horizon's end.
//
// The package is not stable: any release may change it.
package series

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// MaxHorizon limits the occurrences, and the skipped ranges, in a horizon.
	MaxHorizon = 64
	// LowHorizon is the number of remaining occurrences at which more are requested
	// from the expander at the latest, and EarlyHorizon that at which they are at the earliest.
	LowHorizon   = 4
	EarlyHorizon = 15
	// MaxCronBytes bounds a calendar schedule as it is stored.
	MaxCronBytes = 32 << 10
	MaxSpreadMS  = bound.DayMS
)

// Next is a recurring job's first nominal instant after after. ok is false when there is none, when its runs are used up,
// or when it is not known yet: see ExceedsHorizon.
func Next(j *storagev1.Job, after int64) (at int64, ok bool) {
	if RunsLeft(j) == 0 {
		return 0, false
	}
	if e := j.Schedule.Every; e != nil {
		return gridFrom(e, after+1)
	}
	next := j.Horizon.GetNextMs()
	if i, _ := slices.BinarySearch(next, after+1); i < len(next) {
		return next[i], true
	}
	return 0, false
}

// Ended reports whether a recurring job has nothing left to decide.
func Ended(j *storagev1.Job) bool {
	_, ok := Next(j, j.WatermarkMs)
	return !ok && !ExceedsHorizon(j)
}

// RunsLeft returns how many more occurrences max_runs allows. Queued occurrences count
// as used.
func RunsLeft(j *storagev1.Job) uint64 {
	limit := j.Schedule.GetEvery().GetMaxRuns() + j.Schedule.GetCron().GetMaxRuns()
	if limit == 0 {
		return ^uint64(0)
	}
	return limit - min(limit, j.Runs+uint64(len(j.QueuedMs)))
}

// ExceedsHorizon reports whether the job may have occurrences beyond its horizon.
func ExceedsHorizon(j *storagev1.Job) bool {
	return j.Schedule.GetCron() != nil && !j.Horizon.GetEnded() && RunsLeft(j) > 0
}

// LastUpTo is the last nominal instant at or before to that is known and, of a cron job, not decided yet.
func LastUpTo(j *storagev1.Job, to int64) (at int64, ok bool) {
	if e := j.Schedule.Every; e != nil {
		return gridUpTo(e, to)
	}
	next := j.Horizon.GetNextMs()
	if i, _ := slices.BinarySearch(next, to+1); i > 0 {
		return next[i-1], true
	}
	return 0, false
}

// Count returns the number of occurrences in [from, to]. Both bounds must be
// occurrences.
func Count(j *storagev1.Job, from, to int64) uint64 {
	if e := j.Schedule.Every; e != nil {
		return gridCount(e, from, to)
	}
	next := j.Horizon.GetNextMs()
	first, _ := slices.BinarySearch(next, from)
	last, _ := slices.BinarySearch(next, to+1)
	return uint64(max(0, last-first))
}

// First is the first nominal instant of a new or changed schedule: after now, or at an interval's start if that is not
// past, and always above the watermark.
func First(j *storagev1.Job, nowMS int64) (at int64, ok bool) {
	from := nowMS + 1
	if start := j.Schedule.GetEvery().GetStartMs(); start >= nowMS {
		from = start
	}
	return Next(j, max(from-1, j.WatermarkMs))
}

// Offset returns the job's jitter: how long after their scheduled times its
// occurrences are due.
func Offset(j *storagev1.Job) int64 { return j.Schedule.GetOffsetMs() }

// Phase returns how far into each period of its schedule a recurring job is due. Jobs that
// differ only in jitter or anchor always fire in the order of their phases. It is 0 for a one-shot job.
func Phase(j *storagev1.Job) int64 {
	switch e := j.Schedule.GetEvery(); {
	case e != nil:
		return FloorMod(e.AnchorMs+Offset(j), e.IntervalMs)
	case IsOneShot(j):
		return 0
	}
	return Offset(j)
}

func IsOneShot(j *storagev1.Job) bool { return !Recurs(j.Schedule) }

func Recurs(s *storagev1.Schedule) bool { return s.GetEvery() != nil || s.GetCron() != nil }

func IsExhausted(j *storagev1.Job) bool { return j.State == storagev1.JobState_JOB_STATE_EXHAUSTED }

// BoundsOf returns a recurring schedule's start and end, or 0 where it has none.
func BoundsOf(s *storagev1.Schedule) (startMS, endMS int64) {
	if s.Every != nil {
		return s.Every.StartMs, s.Every.EndMs
	}
	return s.Cron.StartMs, s.Cron.EndMs
}

// TimerAt returns the time of a recurring job's timer, or 0 if it has none.
func TimerAt(j *storagev1.Job) int64 { return cmp.Or(j.TimerMs, j.NextMs) }

// PacedTo returns the time of the timer of a job whose catch-up is being paced, or
// else 0.
func PacedTo(j *storagev1.Job) int64 {
	if j.NextMs == 0 || j.TimerMs <= j.NextMs+Offset(j) {
		return 0
	}
	return j.TimerMs
}

// FirstNominal returns the first scheduled time, as given in the receipt. A one-shot
// job stores it separately only after being rescheduled.
func FirstNominal(j *storagev1.Job) int64 {
	if j.FirstMs == 0 {
		return j.Schedule.GetAtMs()
	}
	return j.FirstMs
}

// RedefinedMS returns a time after which a recurring job has had its current occurrences,
// queue and retention. It is the time of creation if they never changed.
//
// An occurrence without an outcome is a fault only if the job's current
// schedule applied at the time and nothing has removed the outcome since. This and PurgedToMS give the two
// things that the rows would otherwise not show: when a job was last redefined, and which of its dead letters
// are gone.
func RedefinedMS(j *storagev1.Job) int64 {
	switch {
	case j.RedefinedMs != 0:
		return j.RedefinedMs
	case j.State == storagev1.JobState_JOB_STATE_DELETED && j.Version == 2:
		return j.CreatedMs // the deletion was its only change
	}
	return max(j.CreatedMs, j.UpdatedMs)
}

// PurgedToMS returns the latest scheduled time of a job whose dead letter may have been purged, or 0.
func PurgedToMS(meta *storagev1.Meta, j *storagev1.Job) int64 {
	if meta.Level < bound.JobFeaturesLevel && meta.DeadTotal > meta.Dead {
		return meta.ClockMs
	}
	return max(meta.PurgedToMs, j.GetPurgedToMs())
}

func IsPausedOrDeleted(j *storagev1.Job) bool {
	return j.State == storagev1.JobState_JOB_STATE_PAUSED || j.State == storagev1.JobState_JOB_STATE_DELETED
}

// Blocks reports whether j's overlap policy makes a live execution block the next
// occurrence.
func Blocks(j *storagev1.Job) bool {
	return j.Overlap > storagev1.Overlap_OVERLAP_ALLOW && !IsOneShot(j)
}

// IsStrict reports whether j's overlap policy also covers triggers and predecessors.
func IsStrict(j *storagev1.Job) bool { return j.StrictOverlap && Blocks(j) }

// IsExclusive reports whether j's overlap policy covers all its executions, including requeued and backfilled ones.
func IsExclusive(j *storagev1.Job) bool { return IsStrict(j) && j.Template.GetSafeDefaults() }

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
