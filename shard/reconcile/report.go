package reconcile

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	gapMissing    = carillonv1.ReconcileGapKind_RECONCILE_GAP_KIND_MISSING
	gapDuplicate  = carillonv1.ReconcileGapKind_RECONCILE_GAP_KIND_DUPLICATE
	gapStuck      = carillonv1.ReconcileGapKind_RECONCILE_GAP_KIND_STUCK
	gapUnexpected = carillonv1.ReconcileGapKind_RECONCILE_GAP_KIND_UNEXPECTED

	waitNone       = carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_UNSPECIFIED
	waitPaused     = carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_PAUSED
	waitQuarantine = carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_QUARANTINE
	waitOverlap    = carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_OVERLAP
	waitCatchUp    = carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_CATCH_UP

	unknownNone         = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_UNSPECIFIED
	unknownRetention    = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_RETENTION
	unknownPurged       = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_PURGED
	unknownDeleted      = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_JOB_DELETED
	unknownChanged      = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_JOB_CHANGED
	unknownTimeZone     = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_TIME_ZONE
	unknownBacklog      = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_BACKLOG
	unknownNotPermitted = carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_NOT_PERMITTED
)

// report accumulates a response. Each occurrence is passed to exactly one of its methods.
type report struct {
	res *carillonv1.ReconcileResponse
	// open is the gap of the previous occurrence, or nil if that was not a gap.
	open *carillonv1.ReconcileGap
}

func timeOf(ms int64) *timestamppb.Timestamp { return timestamppb.New(time.UnixMilli(ms)) }

// ok counts occurrences that need no attention.
func (r *report) ok(count uint64) {
	r.res.CheckedCount += count
	r.open = nil
}

// waiting counts occurrences that wait for a known reason.
func (r *report) waiting(reason carillonv1.ReconcileWaitReason, count uint64) {
	r.ok(count)
	i := slices.IndexFunc(r.res.Waiting, func(w *carillonv1.ReconcileWait) bool { return w.Reason == reason })
	if i < 0 {
		i, r.res.Waiting = len(r.res.Waiting), append(r.res.Waiting, &carillonv1.ReconcileWait{Reason: reason})
	}
	r.res.Waiting[i].Count += count
}

// gap records a gap, or extends the previous one if it has the same problem.
func (r *report) gap(kind carillonv1.ReconcileGapKind, job query.JobRow, times run, executionID, detail string) {
	r.res.CheckedCount += times.count
	switch kind {
	case gapMissing:
		r.res.MissingCount += times.count
	case gapDuplicate:
		r.res.DuplicateCount += times.count
	case gapStuck:
		r.res.StuckCount += times.count
	default:
		r.res.UnexpectedCount += times.count
	}
	if g := r.open; g == nil || g.Kind != kind || g.Tenant != job.Tenant || g.JobId != job.JobID || g.Detail != detail {
		r.open = &carillonv1.ReconcileGap{
			Kind: kind, Tenant: job.Tenant, JobId: job.JobID, Queue: job.Queue(), Time: timeOf(times.firstMS),
			ExecutionId: executionID, Detail: detail,
		}
		r.res.Gaps = append(r.res.Gaps, r.open)
	}
	if r.open.Count += times.count; r.open.Count > 1 {
		r.open.Until = timeOf(times.lastMS)
	}
}

// unknown records that count occurrences, and perhaps others up to toMS, cannot be checked.
func (r *report) unknown(reason carillonv1.ReconcileUnknownReason, job keys.JobRef, count uint64, toMS int64) {
	r.open = nil
	i := slices.IndexFunc(r.res.Unknown, func(u *carillonv1.ReconcileUnknown) bool { return u.Reason == reason })
	if i < 0 {
		i, r.res.Unknown = len(r.res.Unknown), append(r.res.Unknown, &carillonv1.ReconcileUnknown{Reason: reason})
	}
	u, knownFrom := r.res.Unknown[i], timeOf(toMS+1)
	u.Count += count
	if knownFrom.AsTime().After(u.KnownFrom.AsTime()) {
		u.KnownFrom, u.Tenant, u.JobId = knownFrom, job.Tenant, job.JobID
	}
	if knownFrom.AsTime().After(r.res.KnownFrom.AsTime()) {
		r.res.KnownFrom = knownFrom
	}
}
