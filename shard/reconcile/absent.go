package reconcile

import (
	"math"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/series"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxZoneShiftMS is how far a change of time zone rules is assumed to move an occurrence.
const maxZoneShiftMS = 2 * 60 * 60 * 1000

// evidence holds the times up to which a job's occurrence may lack an outcome although
// nothing is wrong. A field is 0 if its reason does not apply.
type evidence struct {
	isDeleted, isRemovedOneShot                         bool
	expiredToMS, redefinedMS, purgedToMS, otherZoneToMS int64
}

func (c *jobCheck) gatherEvidence() evidence {
	j, tenant := c.job, c.settings.ofTenant(c.row.Tenant).row
	isTenantDeleted := tenant.GetDeleting() || tenant.GetDeleted()
	e := evidence{isDeleted: isDeleted(j) || isTenantDeleted}
	if atMS := j.Schedule.GetAtMs(); c.isOneShot && isDeleted(j) && !isTenantDeleted && j.DeletedMs >= atMS {
		// A one-shot job becomes a tombstone when its history expires or its dead letter is
		// purged. A deletion alone leaves its execution in place.
		e.isRemovedOneShot = true
		e.expiredToMS, e.purgedToMS = query.RetainedFromMS(c.meta, c.query.MinRetentionMS)-1, atMS
	} else if !c.isOneShot || j.Triggered { // otherwise the job is removed together with its execution
		e.purgedToMS = series.PurgedToMS(c.meta, j)
	}
	if c.isOneShot {
		return e
	}
	e.redefinedMS = series.RedefinedMS(j)
	e.expiredToMS = c.settings.retainedFromMS(c.row, c.meta, c.query.MinRetentionMS) - 1
	switch version := j.Horizon.GetZoneVersion(); {
	case !hasTimeZone(j):
	case version != "" && version != c.query.Calendar.ZoneData().Version():
		e.otherZoneToMS = math.MaxInt64
	case j.ZoneChange != nil:
		e.otherZoneToMS = j.ZoneChange.ChangedMs
	}
	return e
}

// doubt returns why an occurrence without an outcome cannot be called missing, if there is
// a reason.
func (e *evidence) doubt(atMS int64) carillonv1.ReconcileUnknownReason {
	switch {
	case e.isDeleted && !e.isRemovedOneShot:
		return unknownDeleted
	case atMS <= e.expiredToMS:
		return unknownRetention
	case atMS <= e.redefinedMS:
		return unknownChanged
	case atMS <= e.purgedToMS:
		return unknownPurged
	case atMS <= e.otherZoneToMS:
		return unknownTimeZone
	}
	return unknownNone
}

// checkAbsent reports decided occurrences for which no outcome was read.
func (c *jobCheck) checkAbsent(times run) {
	reason := c.evidence.doubt(times.firstMS)
	if reason == unknownNone && c.outcomes.HasLargeBacklog() {
		before := c.outcomes.Reads()
		found, complete := c.outcomes.FindReady(c.row.Execution(times.firstMS))
		c.work += c.outcomes.Reads() - before
		if len(found) > 0 {
			c.checkExecutions(times.firstMS, found)
			return
		}
		if !complete {
			reason = unknownBacklog
		}
	}
	if reason == unknownNone && hasTimeZone(c.job) && c.hasShiftedOutcome(times.firstMS) {
		reason = unknownTimeZone
	}
	if reason != unknownNone {
		c.report.unknown(reason, c.row.JobRef, times.count, times.lastMS)
		return
	}
	c.report.gap(gapMissing, c.row, times, "", "no execution and no reason for skipping")
}

// hasShiftedOutcome reports whether there is an outcome near atMS for a time that the
// schedule does not name. That is the only trace of new time zone rules that changed past
// occurrences but none that the job had precomputed.
func (c *jobCheck) hasShiftedOutcome(atMS int64) bool {
	outcomes, _ := c.read(query.OutcomeQuery{FromMS: max(atMS-maxZoneShiftMS, c.evidence.redefinedMS+1), ToMS: atMS + maxZoneShiftMS})
	for _, o := range outcomes {
		if !o.Uncounted && !names(c.series, o.FromMS) {
			return true
		}
	}
	return false
}
