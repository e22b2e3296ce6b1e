package series

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Reasons why a range of occurrences got no execution. These strings are stored in
// RangeVerdict rows.
const (
	WhySkippedMissed   = "skipped_missed"
	WhySkippedPaused   = "skipped_paused"
	WhySkippedWindow   = "skipped_window"
	WhySkippedOverlap  = "skipped_overlap"
	WhySkippedExcluded = "skipped_excluded"
	WhySkippedGap      = "skipped_gap"
	WhySkippedDeleted  = "skipped_deleted"
	WhySkippedReplaced = "skipped_replaced"
	WhySkippedRestored = "skipped_restored"
	WhyCoalesced       = "coalesced"
)

// Whys are the reasons in the order in which Meta.skipped_by counts them. Level 1 stores
// one count for each, so a later reason needs a field of its own.
var Whys = [...]string{
	WhySkippedMissed, WhySkippedPaused, WhySkippedWindow, WhySkippedOverlap, WhySkippedExcluded, WhySkippedGap, WhySkippedDeleted,
	WhyCoalesced, WhySkippedReplaced,
}

// CountSkipped counts occurrences that got no execution.
func CountSkipped(meta *storagev1.Meta, why string, n uint64) {
	meta.SkippedTotal += n
	if why == WhySkippedRestored {
		meta.RestoredSkippedTotal += n
		return
	}
	for len(meta.SkippedBy) < len(Whys) {
		meta.SkippedBy = append(meta.SkippedBy, 0)
	}
	meta.SkippedBy[slices.Index(Whys[:], why)] += n
}

// CatchUpOf is the job's rule with its default: latest for recurring jobs, all for one-shots.
func CatchUpOf(j *storagev1.Job) storagev1.CatchUp {
	switch {
	case j.CatchUp != storagev1.CatchUp_CATCH_UP_UNSPECIFIED:
		return j.CatchUp
	case IsOneShot(j):
		return storagev1.CatchUp_CATCH_UP_ALL
	default:
		return storagev1.CatchUp_CATCH_UP_LATEST
	}
}

// WindowStart returns the oldest scheduled time that catch-up still runs. While a job
// is catching up, that is fixed at its value when catching up began. A window of 0
// means no limit.
func WindowStart(j *storagev1.Job, now int64) int64 {
	if j.WindowFromMs != 0 {
		return j.WindowFromMs
	}
	if j.CatchUpWindowMs <= 0 {
		return -bound.MaxInstantMS
	}
	return now - j.CatchUpWindowMs
}

// MissedTo returns the time up to which j's occurrences count as missed at nowMS and
// share one catch-up policy. They fell due more than bound.MissedAfterMS ago, or during a
// pause. Those of a pause with its own policy are handled first and separately.
func MissedTo(j *storagev1.Job, nowMS int64) int64 {
	if j.HeldRule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		return j.HeldToMs
	}
	return max(nowMS-Offset(j)-bound.MissedAfterMS-1, j.HeldToMs)
}

// WindowFrom returns the window start to store while a job catches up, so that the
// window does not slide past its remaining occurrences.
func WindowFrom(j *storagev1.Job, nowMS int64) int64 {
	if j.CatchUpWindowMs == 0 {
		return 0
	}
	return WindowStart(j, nowMS)
}

// Undecided reports whether a missed occurrence cannot be decided yet: it is the last
// one in the horizon, and a later one may have been missed too.
func Undecided(j *storagev1.Job, at, missedTo int64) bool {
	if !ExceedsHorizon(j) || at > missedTo || j.Horizon.GetToMs() >= missedTo || MissedRule(j) != storagev1.CatchUp_CATCH_UP_LATEST {
		return false
	}
	last, _ := LastUpTo(j, missedTo)
	return at == last
}

// Pace returns the delay between starting the missed occurrence at and the next one.
// It follows the job's catch-up rate, but is at most half the time between them, so
// that the job eventually catches up. Zero means no delay.
func Pace(j *storagev1.Job, at int64) int64 {
	if j.CatchUpPerMinute == 0 {
		return 0
	}
	wait := bound.MinuteMS / int64(j.CatchUpPerMinute)
	if next, ok := Next(j, at); ok {
		wait = min(wait, (next-at)/2)
	}
	return wait
}

// Skipped returns the time up to which the missed occurrences from..to are skipped,
// and why. Occurrences older than the catch-up window are skipped under every policy.
func Skipped(j *storagev1.Job, from, to, nowMS int64) (skipTo int64, why string) {
	start := WindowStart(j, nowMS)
	switch rule := MissedRule(j); {
	case rule == storagev1.CatchUp_CATCH_UP_NONE:
		return to, MissedWhy(j, from)
	case to < start:
		return to, WhySkippedWindow
	case rule == storagev1.CatchUp_CATCH_UP_ALL:
		skipTo, _ = LastUpTo(j, start-1)
		return skipTo, WhySkippedWindow
	default:
		skipTo, _ = LastUpTo(j, to-1)
		return skipTo, WhyCoalesced
	}
}

// MissedRule returns the catch-up policy for j's next missed occurrences.
func MissedRule(j *storagev1.Job) storagev1.CatchUp {
	return cmp.Or(j.HeldRule, CatchUpOf(j))
}

// HeldRuleEnds reports whether all occurrences from a pause with its own catch-up
// policy have been decided.
func HeldRuleEnds(j *storagev1.Job) bool {
	if next, ok := Next(j, j.WatermarkMs); ok {
		return next > j.HeldToMs
	}
	return !ExceedsHorizon(j) || j.Horizon.GetToMs() >= j.HeldToMs
}

func MissedWhy(j *storagev1.Job, from int64) string {
	if from <= j.HeldToMs {
		return WhySkippedPaused
	}
	return WhySkippedMissed
}

// SkipsMissed reports whether a one-shot job's catch-up policy skips it when it fires
// at nowMS.
func SkipsMissed(j *storagev1.Job, nominalMS, nowMS int64) bool {
	return CatchUpOf(j) == storagev1.CatchUp_CATCH_UP_NONE || nominalMS < WindowStart(j, nowMS)
}

// PassOver returns which of a recurring job's occurrences its catch-up policy skips at
// nowMS: all up to untilMS, except the last of them if it is at or after keepFromMS.
func PassOver(j *storagev1.Job, nowMS int64) (untilMS, keepFromMS int64) {
	if j.Parked {
		return -bound.MaxInstantMS, bound.MaxInstantMS + 1 // nothing is decided until the pause ends
	}
	untilMS, keepFromMS = MissedTo(j, nowMS), bound.MaxInstantMS+1
	switch MissedRule(j) {
	case storagev1.CatchUp_CATCH_UP_ALL:
		untilMS = min(untilMS, WindowStart(j, nowMS)-1)
	case storagev1.CatchUp_CATCH_UP_LATEST:
		keepFromMS = WindowStart(j, nowMS)
	}
	return untilMS, keepFromMS
}
