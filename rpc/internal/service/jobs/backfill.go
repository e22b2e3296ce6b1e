package jobs

import (
	"cmp"
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// backfillPoll is how often a waiting call checks the progress of its backfill.
const backfillPoll = 50 * time.Millisecond

func (s *Service) BackfillJob(
	ctx context.Context, req *carillonv1.BackfillJobRequest,
) (*carillonv1.BackfillJobResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	if err := v.Err(); err != nil {
		return nil, err
	}
	if err := s.ResolveLocalRange(ctx, ref, false, req.FromLocal, req.ToLocal, &req.From, &req.To); err != nil {
		return nil, err
	}
	start := parseBackfill(&v, req, s.Clock.NowMS())
	if err := v.Err(); err != nil {
		return nil, err
	}
	start.Tenant, start.JobId = ref.Tenant, ref.ID
	start.Id = cmp.Or(req.BackfillId, propose.NewID())
	start.Hash = propose.HashOf("backfill", start)
	shard := s.Shards.ShardOf(ref.Tenant, ref.ID)
	var done func(made bool)
	start.OverQuota, done = s.Admitter.TakeQuota(ctx, quotaTimeout, shard, ref.Tenant, rows.Usage{ReadyExecutions: 1})
	var task *storagev1.Task
	err := propose.RetryIfMoved(func() (err error) {
		cmd := call.NewCommand(ctx)
		if cmd.StartBackfill, err = s.checkBackfillSize(ctx, ref, start); err != nil {
			return err
		}
		result, err := s.Shards.Propose(ctx, shard, cmd)
		task = result.Task
		return err
	})
	done(mayHaveCreated(result.Item{}, err))
	if err == nil && !task.Finished && !start.InTurn {
		task, err = s.awaitBackfill(ctx, ref, task)
	}
	if err != nil {
		return nil, err
	}
	return &carillonv1.BackfillJobResponse{Task: backfillOf(task)}, nil
}

// parseBackfill validates a backfill request and translates it into a command.
func parseBackfill(v *validate.Violations, req *carillonv1.BackfillJobRequest, nowMS int64) *storagev1.StartBackfill {
	v.OptionalName("backfill_id", req.BackfillId)
	out := &storagev1.StartBackfill{
		FromMs: v.Instant("from", req.From, nowMS), ToMs: v.Instant("to", req.To, nowMS),
		Max: cmp.Or(req.MaxOccurrences, limits.DefaultBackfill),
	}
	switch {
	case req.From == nil:
		v.Add("from", "is required")
	case req.To == nil:
		v.Add("to", "is required")
	case out.ToMs < out.FromMs:
		v.Add("to", "is before from")
	case out.ToMs > nowMS:
		v.Add("to", "is %s, which is in the future", req.To.AsTime().Format(time.RFC3339))
	}
	most := uint32(bound.MaxBackfill)
	switch req.Overlap {
	case carillonv1.Overlap_OVERLAP_UNSPECIFIED, carillonv1.Overlap_OVERLAP_ALLOW:
	case carillonv1.Overlap_OVERLAP_QUEUE_ALL:
		out.InTurn, most = true, bound.MaxBackfillInTurn
	default:
		v.Add("overlap", "is %s; a backfill supports only OVERLAP_ALLOW and OVERLAP_QUEUE_ALL", req.Overlap)
	}
	if out.Max > most {
		v.Add("max_occurrences", "is %d; it must be 1 to %d", out.Max, most)
	}
	if req.Priority != nil {
		out.HasPriority, out.Priority = true, parsePriority(v, req.Priority)
	}
	return out
}

// checkBackfillSize checks that the range holds no more than start.Max occurrences of a cron job, which the state machine
// cannot count itself. It returns a copy of start that is tied to the job version that was checked.
func (s *Service) checkBackfillSize(ctx context.Context, ref validate.JobRef, start *storagev1.StartBackfill) (*storagev1.StartBackfill, error) {
	start = start.CloneVT()
	view, err := reads.FindJob(ctx, s.Shards, ref.Key(), false)
	cron := view.Job.GetSchedule().GetCron()
	if view.Job != nil {
		start.ExpectedVersion = view.Job.Version
	}
	if err != nil || cron == nil {
		return start, err
	}
	done, err := s.Eval.Slots.Take(ctx, timetable.EvalSlotTimeout)
	if err != nil {
		return nil, err
	}
	defer done()
	_, _, n, more, err := s.Eval.Calendar.Pass(cron, start.FromMs-1, start.ToMs, bound.MaxBackfill)
	switch {
	case err != nil:
		return nil, err
	case more:
		return nil, apierror.InvalidField("max_occurrences", "is %d, but the range contains more than %d occurrences", start.Max, n)
	case n > uint64(start.Max):
		return nil, apierror.InvalidField("max_occurrences", "is %d, but the range contains %d occurrences", start.Max, n)
	}
	return start, nil
}

// awaitBackfill waits up to propose.TaskWait for a backfill to finish and returns its latest progress.
func (s *Service) awaitBackfill(ctx context.Context, ref validate.JobRef, task *storagev1.Task) (*storagev1.Task, error) {
	end := time.NewTimer(propose.TaskWait)
	defer end.Stop()
	tick := time.NewTicker(backfillPoll)
	defer tick.Stop()
	for !task.Finished {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-end.C:
			return task, nil
		case <-tick.C:
		}
		latest, err := reads.FindBackfill(ctx, s.Shards, ref.Key(), task.Id)
		if err != nil {
			return nil, err
		}
		task = cmp.Or(latest, task)
	}
	return task, nil
}

func (s *Service) CancelBackfill(
	ctx context.Context, req *carillonv1.CancelBackfillRequest,
) (*carillonv1.CancelBackfillResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	v.Name("backfill_id", req.BackfillId)
	if err := v.Err(); err != nil {
		return nil, err
	}
	cmd := call.NewCommand(ctx)
	cmd.CancelBackfill = &storagev1.CancelBackfill{Tenant: ref.Tenant, JobId: ref.ID, Id: req.BackfillId}
	result, err := s.Shards.Propose(ctx, s.Shards.ShardOf(ref.Tenant, ref.ID), cmd)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelBackfillResponse{Task: backfillOf(result.Task)}, nil
}

// backfillOf converts a backfill's task to its API form, with the backfill id that the caller knows.
func backfillOf(t *storagev1.Task) *carillonv1.Task {
	return &carillonv1.Task{
		Id: t.Backfill.GetId(), DoneCount: t.DoneCount, SeenCount: t.SeenCount, Finished: t.Finished,
		Cancelled: t.Backfill.GetCancelled(), CreateTime: convert.Time(t.CreatedMs), UpdateTime: convert.Time(t.UpdatedMs),
	}
}
