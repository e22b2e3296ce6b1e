package fsm

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Versions of time zone data, such as 2025c, are compared as strings: a greater one is
// newer.

// setZoneVersion starts or finishes the leader's scan for horizons older than a
// version of the time zone data. The shard's recorded version must never be newer than
// any of its horizons; noteZone lowers it again if an older one arrives.
func (a *apply) setZoneVersion(c *storagev1.SetZoneVersion) Result {
	m := a.meta
	switch {
	case c.Version == "" || !isName(c.Version):
		return Result{Refusal: refuseField("version", "malformed")}
	case c.Version <= m.ZoneVersion:
	case !c.Done:
		m.ZoneTarget = c.Version
	case m.ZoneTarget != c.Version:
		return Result{Refusal: refuse(Aborted, "a horizon computed with older time zone data has been stored since")}
	default:
		m.ZoneVersion, m.ZoneTarget = c.Version, ""
	}
	return Result{}
}

// noteZone accounts for the time zone data version of a new horizon. Nodes running an
// older release send older ones.
func (a *apply) noteZone(h *storagev1.Horizon) {
	if !hasContent(h) {
		return
	}
	a.meta.ZoneVersion = min(a.meta.ZoneVersion, h.ZoneVersion)
	if h.ZoneVersion < a.meta.ZoneTarget {
		a.meta.ZoneTarget = ""
	}
}

// noteZoneChange records in j that newer time zone data changed its known occurrences.
func (a *apply) noteZoneChange(j *storagev1.Job, old *storagev1.Horizon) {
	h := j.Horizon
	if !hasContent(old) || old.ZoneVersion == "" || h.ZoneVersion <= old.ZoneVersion {
		return
	}
	was, is, differ := firstDifference(old, h, j.WatermarkMs)
	if !differ {
		return
	}
	j.ZoneChange = &storagev1.ZoneChange{
		FromVersion: old.ZoneVersion, ToVersion: h.ZoneVersion, ChangedMs: a.meta.ClockMs, OldNextMs: was, NewNextMs: is,
	}
}

// firstDifference returns the first occurrence after afterMS at which two horizons
// differ, within the time that both cover.
func firstDifference(a, b *storagev1.Horizon, afterMS int64) (inA, inB int64, differ bool) {
	to := int64(maxInstantMS)
	for _, h := range [...]*storagev1.Horizon{a, b} {
		if !h.Ended {
			to = min(to, h.ToMs)
		}
	}
	for i, k := indexAfter(a, afterMS), indexAfter(b, afterMS); ; i, k = i+1, k+1 {
		inA, inB = instantAt(a, i), instantAt(b, k)
		known := inA != 0 && inA <= to || inB != 0 && inB <= to
		if !known || inA != inB {
			return inA, inB, known
		}
	}
}

func indexAfter(h *storagev1.Horizon, afterMS int64) int {
	i, _ := slices.BinarySearch(h.NextMs, afterMS+1)
	return i
}

// instantAt is a horizon's instant i; 0 when there is none.
func instantAt(h *storagev1.Horizon, i int) int64 {
	if i < len(h.NextMs) {
		return h.NextMs[i]
	}
	return 0
}
