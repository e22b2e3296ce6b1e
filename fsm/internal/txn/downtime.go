package txn

import "github.com/carillon-scheduler/carillon/fsm/bound"

// LastResumedMS returns when the shard last resumed service, after a leader change or a stall that the entry reports.
func (tx *Tx) LastResumedMS() int64 { return max(tx.Meta.LeaderSinceMs, tx.ResumedMS) }

// CountDowntime adds an outage that has ended since the previous entry to the shard's downtime. The outage may have begun at any time
// after that entry, so all of that time counts. It must be called before AdvanceClock.
func (tx *Tx) CountDowntime() {
	if tx.Meta.Level >= bound.GraceLevel && tx.Meta.Leased > 0 {
		tx.Meta.DowntimeMs += max(min(tx.LastResumedMS(), tx.Stamp)-tx.Meta.ClockMs, 0)
	}
}
