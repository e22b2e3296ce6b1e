package series

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// UsableHorizon returns the part after afterMS of a request's horizon, which starts
// after fromMS. If the horizon is missing or starts too late, the result is empty and
// the expander has to supply one.
func UsableHorizon(h *storagev1.Horizon, fromMS, afterMS int64) *storagev1.Horizon {
	if h == nil || fromMS > afterMS {
		return &storagev1.Horizon{ToMs: afterMS}
	}
	out := h.CloneVT()
	i, _ := slices.BinarySearch(out.NextMs, afterMS+1)
	out.NextMs = out.NextMs[i:]
	out.Skipped = slices.DeleteFunc(out.Skipped, func(v *storagev1.RangeVerdict) bool { return v.ToMs <= afterMS })
	for _, v := range out.Skipped { // trim a range that began earlier
		v.FromMs = max(v.FromMs, afterMS+1)
	}
	out.ToMs = max(out.ToMs, afterMS)
	return out
}

// ValidHorizon refuses a horizon that is malformed or does not follow fromMS.
func ValidHorizon(h *storagev1.Horizon, fromMS int64) *result.Refusal {
	if h == nil {
		return result.Invalid("horizon", "missing")
	}
	if len(h.NextMs) > MaxHorizon || len(h.Skipped) > MaxHorizon {
		return result.Invalid("horizon", "more than %d instants or ranges", MaxHorizon)
	}
	if len(h.ZoneVersion) > bound.MaxNameBytes {
		return result.Invalid("horizon.zone_version", "malformed")
	}
	last := fromMS
	for _, at := range h.NextMs {
		if at <= last || !bound.IsInstant(at) {
			return result.Invalid("horizon.next", "out of order or range")
		}
		last = at
	}
	if h.ToMs < last || h.ToMs > bound.MaxInstantMS {
		return result.Invalid("horizon.to", "out of range")
	}
	last = fromMS
	for _, v := range h.Skipped {
		switch {
		case v.Why != WhySkippedGap && v.Why != WhySkippedExcluded:
			return result.Invalid("horizon.skipped", "unknown reason %q", bound.Clip(v.Why))
		case v.FromMs < last || v.ToMs < v.FromMs || v.ToMs > h.ToMs || v.Count == 0:
			return result.Invalid("horizon.skipped", "out of order or range")
		}
		last = v.FromMs
	}
	return nil
}

// KeepDue merges the part of old up to dueMS into its replacement h. A time at which
// either fires is not also listed as skipped.
func KeepDue(old, h *storagev1.Horizon, dueMS int64) {
	if old == nil {
		return
	}
	due := old.NextMs[:IndexAfter(old, dueMS)]
	h.Skipped = slices.DeleteFunc(h.Skipped, func(v *storagev1.RangeVerdict) bool {
		return v.FromMs == v.ToMs && slices.Contains(due, v.FromMs)
	})
	for _, v := range old.Skipped {
		if v.ToMs <= dueMS && !names(h, v.FromMs, v.ToMs) {
			h.Skipped = append(h.Skipped, v)
			h.ToMs = max(h.ToMs, v.ToMs)
		}
	}
	slices.SortStableFunc(h.Skipped, func(a, b *storagev1.RangeVerdict) int { return cmp.Compare(a.FromMs, b.FromMs) })
	h.NextMs = append(h.NextMs, due...)
	slices.Sort(h.NextMs)
	h.NextMs = slices.Compact(h.NextMs)
	h.ToMs = max(h.ToMs, min(dueMS, old.ToMs))
	cutHorizon(h)
}

// names reports whether a horizon has an occurrence or a skipped range in [fromMS,
// toMS].
func names(h *storagev1.Horizon, fromMS, toMS int64) bool {
	next := InstantAt(h, IndexAfter(h, fromMS-1))
	return next != 0 && next <= toMS || slices.ContainsFunc(h.Skipped, func(v *storagev1.RangeVerdict) bool {
		return v.FromMs <= toMS && fromMS <= v.ToMs
	})
}

// cutHorizon shortens a horizon to the maximum size, without splitting a skipped
// range. The rest is requested again later.
func cutHorizon(h *storagev1.Horizon) {
	to := h.ToMs
	if len(h.NextMs) > MaxHorizon {
		to = min(to, h.NextMs[MaxHorizon]-1)
	}
	if len(h.Skipped) > MaxHorizon {
		to = min(to, h.Skipped[MaxHorizon].FromMs-1)
	}
	if to == h.ToMs {
		return
	}
	for _, v := range slices.Backward(h.Skipped) {
		if v.FromMs <= to && to < v.ToMs {
			to = v.FromMs - 1
		}
	}
	h.NextMs = h.NextMs[:IndexAfter(h, to)]
	h.Skipped = slices.DeleteFunc(h.Skipped, func(v *storagev1.RangeVerdict) bool { return v.FromMs > to })
	h.ToMs, h.Ended = to, false
}

// AppendHorizon extends h with more. The result has the older of their time zone data
// versions.
func AppendHorizon(h, more *storagev1.Horizon) {
	if !HasContent(h) {
		h.ZoneVersion = more.ZoneVersion
	}
	h.NextMs = append(h.NextMs, more.NextMs...)
	h.Skipped = append(h.Skipped, more.Skipped...)
	h.ToMs, h.Ended = more.ToMs, more.Ended
	h.ZoneVersion = min(h.ZoneVersion, more.ZoneVersion)
}

// IsOlder reports whether a job can still fire and has a horizon computed with time zone data older than
// version.
func IsOlder(j *storagev1.Job, version string) bool {
	alive := j.GetState() == storagev1.JobState_JOB_STATE_ACTIVE || j.GetState() == storagev1.JobState_JOB_STATE_PAUSED
	return alive && HasContent(j.GetHorizon()) && j.Horizon.ZoneVersion < version
}

// HasContent reports whether a horizon still holds any information.
func HasContent(h *storagev1.Horizon) bool {
	return len(h.GetNextMs()) > 0 || len(h.GetSkipped()) > 0 || h.GetEnded()
}

// NoteZone accounts for the time zone data version of a new horizon. Nodes running an
// older release send older ones.
func NoteZone(meta *storagev1.Meta, h *storagev1.Horizon) {
	if !HasContent(h) {
		return
	}
	meta.ZoneVersion = min(meta.ZoneVersion, h.ZoneVersion)
	if h.ZoneVersion < meta.ZoneTarget {
		meta.ZoneTarget = ""
	}
}

// FirstDifference returns the first occurrence after afterMS at which two horizons
// differ, within the time that both cover.
func FirstDifference(a, b *storagev1.Horizon, afterMS int64) (inA, inB int64, differ bool) {
	to := int64(bound.MaxInstantMS)
	for _, h := range [...]*storagev1.Horizon{a, b} {
		if !h.Ended {
			to = min(to, h.ToMs)
		}
	}
	for i, k := IndexAfter(a, afterMS), IndexAfter(b, afterMS); ; i, k = i+1, k+1 {
		inA, inB = InstantAt(a, i), InstantAt(b, k)
		known := inA != 0 && inA <= to || inB != 0 && inB <= to
		if !known || inA != inB {
			return inA, inB, known
		}
	}
}

func IndexAfter(h *storagev1.Horizon, afterMS int64) int {
	i, _ := slices.BinarySearch(h.NextMs, afterMS+1)
	return i
}

// InstantAt is a horizon's instant i; 0 when there is none.
func InstantAt(h *storagev1.Horizon, i int) int64 {
	if i < len(h.NextMs) {
		return h.NextMs[i]
	}
	return 0
}
