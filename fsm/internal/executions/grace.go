package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A server outage must never expire the lease of a living worker, so a lease lasts for its full duration from the end of the last outage.
// If every outage restarted that period, a series of them would keep a dead worker's lease alive for ever. So once a lease is past its
// deadline, the start of its grace period is stored, and further outages only suspend the period. A renewal ends it.

// graceCheckMS is how often the timer of a lease in its grace period fires. Only an applied entry proves that the shard was in service,
// so this is also the most that an outage can add to a grace period beyond its own length.
const graceCheckMS = 1000

// graceStart returns the time from which the worker of e has had the chance to call.
func (tr *Tracker) graceStart(e *storagev1.Execution) int64 {
	return rows.GraceStartMS(tr.Tx.Meta, e, tr.Tx.LastResumedMS())
}

// leaseEnd returns when a lease expires.
func (tr *Tracker) leaseEnd(e *storagev1.Execution) int64 {
	return max(e.DeadlineMs, tr.graceStart(e)+e.LeaseLengthMs)
}

// nextCheck returns when the timer must next fire for a lease whose attempt ends at endMS.
func (tr *Tracker) nextCheck(e *storagev1.Execution, endMS int64) int64 {
	switch {
	case tr.Tx.Meta.Level < bound.GraceLevel:
		return endMS
	case tr.Tx.Stamp < e.DeadlineMs:
		return e.DeadlineMs
	}
	return min(endMS, tr.Tx.Stamp+graceCheckMS)
}

// needsGraceStart reports whether a lease that has not ended is past its deadline for the first time.
func (tr *Tracker) needsGraceStart(e *storagev1.Execution) bool {
	return tr.Tx.Meta.Level >= bound.GraceLevel && tr.Tx.Stamp >= e.DeadlineMs && e.GraceStartMs == 0
}

// storeGraceStart fixes the start of a lease's grace period.
func (tr *Tracker) storeGraceStart(e *storagev1.Execution) {
	e.GraceStartMs = tr.Tx.LastResumedMS() - tr.Tx.Meta.DowntimeMs
	tr.Executions.PutLease(e)
}
