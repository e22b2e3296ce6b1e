package jobs

import (
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) ListOccurrences(
	ctx context.Context, req *carillonv1.ListOccurrencesRequest,
) (*carillonv1.ListOccurrencesResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	limit := v.PageSize(req.PageSize)
	if err := v.Err(); err != nil {
		return nil, err
	}
	if err := s.ResolveLocalRange(ctx, ref, req.Stale, req.FromLocal, req.ToLocal, &req.From, &req.To); err != nil {
		return nil, err
	}
	now := s.Clock.NowMS()
	q := query.OccurrenceQuery{
		Tenant: ref.Tenant, JobID: ref.ID, FromMS: v.Instant("from", req.From, now), ToMS: v.Instant("to", req.To, now),
		AllKinds: req.AllKinds, NowMS: now, NewestFirst: req.NewestFirst,
	}
	if q.ToMS != 0 && q.ToMS < q.FromMS {
		v.Add("to", "is before from")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	page, next, err := reads.ListOccurrences(ctx, s.Shards, q, reads.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale})
	if err != nil {
		return nil, err
	}
	for i := range page.List {
		if e := page.List[i].Execution; e != nil {
			guard.CallerOf(ctx).NoteQueue(keys.ExecutionID(e), page.List[i].Queue)
		}
	}
	return occurrencesOf(s.Eval.Calendar, &q, page, next), nil
}

func occurrencesOf(
	cal *schedule.Calendar, q *query.OccurrenceQuery, page *query.Occurrences, next string,
) *carillonv1.ListOccurrencesResponse {
	out := &carillonv1.ListOccurrencesResponse{NextPageToken: next}
	zone := timetable.ZoneOf(cal, page.Job.Schedule)
	for i := range page.List {
		o := occurrenceOf(&page.List[i])
		o.Local = timetable.LocalOf(zone, page.List[i].FromMS)
		if o.Until != nil {
			o.UntilLocal = timetable.LocalOf(zone, page.List[i].ToMS)
		}
		out.Occurrences = append(out.Occurrences, o)
	}
	if q.FromMS < page.KnownFromMS && (q.FromMS != 0 || page.KnownFromMS > page.Job.CreatedMs) {
		out.KnownFrom = convert.Time(page.KnownFromMS)
	}
	if page.KnownToMS != 0 && q.ToMS > page.KnownToMS {
		out.KnownTo = convert.Time(page.KnownToMS)
	}
	return out
}

func occurrenceOf(o *query.Occurrence) *carillonv1.Occurrence {
	out := &carillonv1.Occurrence{
		Time: convert.Time(o.FromMS), Count: o.Count, RecordTime: convert.OptionalTime(o.RecordedMS),
		Kind: carillonv1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
	}
	if o.Count > 1 || o.ToMS != o.FromMS {
		out.Until = convert.Time(o.ToMS)
	}
	if o.Execution == nil {
		out.Verdict, out.Why = verdictOfReason(o.Why)
		return out
	}
	e := convert.Execution(o.Execution, keys.ExecutionID(o.Execution), false)
	out.Verdict = verdictOfExecution(o.Execution)
	switch {
	case o.Execution.Restored:
		out.Why = "restored"
	case out.Verdict == carillonv1.Verdict_VERDICT_SKIPPED:
		out.Why = "missed"
	}
	out.ExecutionId, out.State, out.Kind, out.StartTime = e.Id, e.State, e.Kind, e.StartTime
	out.Lateness, out.FinishTime, out.Error = e.Lateness, e.FinishTime, e.Error
	if n := len(e.Attempts); n > 0 {
		out.Worker = e.Attempts[n-1].Worker
	}
	return out
}

// verdictOfReason returns the verdict for an occurrence that has no execution, and the reason to show with it.
func verdictOfReason(why string) (carillonv1.Verdict, string) {
	switch why {
	case query.WhyWaiting:
		return carillonv1.Verdict_VERDICT_WAITING, ""
	case query.WhyPaused:
		return carillonv1.Verdict_VERDICT_WAITING, why
	case query.WhyQueued:
		return carillonv1.Verdict_VERDICT_QUEUED, ""
	case "coalesced":
		return carillonv1.Verdict_VERDICT_COALESCED, ""
	}
	return carillonv1.Verdict_VERDICT_SKIPPED, strings.TrimPrefix(why, "skipped_")
}

// verdictOfExecution returns the verdict for the occurrence that became e.
func verdictOfExecution(e *storagev1.Execution) carillonv1.Verdict {
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		return carillonv1.Verdict_VERDICT_WAITING
	case storagev1.ExecutionState_EXECUTION_STATE_SKIPPED:
		return carillonv1.Verdict_VERDICT_SKIPPED
	case storagev1.ExecutionState_EXECUTION_STATE_EXPIRED:
		return carillonv1.Verdict_VERDICT_EXPIRED
	case storagev1.ExecutionState_EXECUTION_STATE_CANCELLED:
		return carillonv1.Verdict_VERDICT_CANCELLED
	}
	if e.Late {
		return carillonv1.Verdict_VERDICT_LATE
	}
	return carillonv1.Verdict_VERDICT_FIRED
}
