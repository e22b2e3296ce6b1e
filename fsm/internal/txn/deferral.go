package txn

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A saturated leader may leave due jobs in the timer index instead of making them ready (ADR 0057). They are then waiting for a worker,
// and must not count as missed. So the clock that decides what was missed stops, and moves on only with the oldest
// timer. It runs normally again when the shard has caught up, or has had an outage.

const (
	// caughtUpMS is the age of the oldest timer below which a shard has caught up.
	caughtUpMS = 1000
	// keepMS is how long the clock waits for a job's horizon. It is bounded because a schedule may be impossible to evaluate.
	keepMS = 5 * bound.MinuteMS
)

// MissedClockMS returns the time against which the entry decides whether an occurrence was missed.
func (tx *Tx) MissedClockMS() int64 { return rows.MissedClockMS(tx.Meta, tx.Stamp) }

// AdvanceClock moves the shard's clock to the entry's stamp.
func (tx *Tx) AdvanceClock() {
	if !rows.IsDeferring(tx.Meta, tx.Stamp) {
		tx.Meta.Deferral = nil
	}
	tx.Meta.ClockMs = max(tx.Meta.ClockMs, tx.Stamp)
}

// BeginDeferral stops the clock for missed occurrences, unless it is stopped already.
func (tx *Tx) BeginDeferral() {
	if tx.Meta.Deferral == nil {
		tx.Meta.Deferral = &storagev1.Deferral{ClockMs: tx.Stamp}
	}
	tx.Meta.Deferral.AdvancedMs = tx.Stamp
}

// KeepDeferral keeps a stopped clock as it is, for a job that has no timer yet for its occurrences after watermarkMS, if they may be overdue.
func (tx *Tx) KeepDeferral(watermarkMS int64) {
	if df := tx.Meta.Deferral; df != nil && tx.Stamp-watermarkMS > bound.MissedAfterMS/2 {
		df.KeepUntilMs = tx.Stamp + keepMS
	}
}

// IsMissedDespiteDeferral reports whether a job that is scheduled now for atMS is missed, although the stopped clock may not show it.
func (tx *Tx) IsMissedDespiteDeferral(atMS int64) bool {
	return tx.Meta.Deferral != nil && tx.Stamp-atMS > bound.MissedAfterMS
}

// followOldestTimer updates a deferral after an advance has moved the low-water mark.
func (tx *Tx) followOldestTimer() {
	df := tx.Meta.Deferral
	if df == nil {
		return
	}
	df.AdvancedMs = tx.Stamp
	switch {
	case tx.Stamp < df.KeepUntilMs:
	case tx.Stamp-tx.Meta.LowWaterMs < caughtUpMS:
		tx.Meta.Deferral = nil
	default:
		df.ClockMs = max(df.ClockMs, tx.Meta.LowWaterMs)
	}
}
