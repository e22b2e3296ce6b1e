package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// IsDeferring implements fsm.IsDeferring. The leader renews a deferral every few seconds, so a minute without an advance is an outage.
func IsDeferring(meta *storagev1.Meta, nowMS int64) bool {
	return meta.GetDeferral() != nil && meta.Quarantine == nil && nowMS-meta.Deferral.AdvancedMs <= bound.MissedAfterMS
}

// MissedClockMS implements fsm.MissedClockMS.
func MissedClockMS(meta *storagev1.Meta, nowMS int64) int64 {
	if IsDeferring(meta, nowMS) {
		return min(nowMS, meta.Deferral.ClockMs)
	}
	return nowMS
}
