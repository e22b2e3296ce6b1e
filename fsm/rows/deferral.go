package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// IsDeferring reports whether a shard's due timers are a backlog that waits for workers. meta may be nil.
//
// The leader renews a deferral every few seconds, so a minute without an advance is an outage.
func IsDeferring(meta *storagev1.Meta, nowMS int64) bool {
	return meta.GetDeferral() != nil && meta.Quarantine == nil && nowMS-meta.Deferral.AdvancedMs <= bound.MissedAfterMS
}

// MissedClockMS returns the time against which a shard decides at nowMS whether an occurrence was missed. It is nowMS unless the shard is
// deferring timers.
func MissedClockMS(meta *storagev1.Meta, nowMS int64) int64 {
	if IsDeferring(meta, nowMS) {
		return min(nowMS, meta.Deferral.ClockMs)
	}
	return nowMS
}
