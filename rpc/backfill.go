package rpc

import (
	"cmp"
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// backfillPoll is how often a waiting call checks the progress of its backfill.
const backfillPoll = 50 * time.Millisecond

func (s *jobService) backfillJob(
	ctx context.Context, req *carillonv1.BackfillJobRequest,
) (*carillonv1.BackfillJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	if err := v.err(); err != nil {
		return nil, err
	}
	if err := s.resolveLocalRange(ctx, ref, false, req.FromLocal, req.ToLocal, &req.From, &req.To); err != nil {
		return nil, err
	}
	start := v.backfill(req, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	start.Tenant, start.JobId = ref.tenant, ref.id
	start.Id = cmp.Or(req.BackfillId, newID())
	start.Hash = hashOf("backfill", start)
	shard := s.shards.ShardOf(ref.tenant, ref.id)
	var done func(made bool)
	start.OverQuota, done = s.admitter.TakeQuota(ctx, quotaTimeout, shard, ref.tenant, fsm.Usage{ReadyExecutions: 1})
	var task *storagev1.Task
	err := retryIfMoved(func() (err error) {
		cmd := newCommand(ctx)
		if cmd.StartBackfill, err = s.checkBackfillSize(ctx, ref, start); err != nil {
			return err
		}
		result, err := s.shards.propose(ctx, shard, cmd)
		task = result.Task
		return err
	})
	done(mayHaveCreated(fsm.Item{}, err))
	if err == nil && !task.Finished && !start.InTurn {
		task, err = s.awaitBackfill(ctx, ref, task)
	}
	if err != nil {
		return nil, err
	}
	return &carillonv1.BackfillJobResponse{Task: backfillOf(task)}, nil
}

// backfill validates a backfill request and translates it into a command.
func (v *violations) backfill(req *carillonv1.BackfillJobRequest, nowMS int64) *storagev1.StartBackfill {
	v.optionalName("backfill_id", req.BackfillId)
	out := &storagev1.StartBackfill{
		FromMs: v.instant("from", req.From, nowMS), ToMs: v.instant("to", req.To, nowMS),
		Max: cmp.Or(req.MaxOccurrences, defaultBackfill),
	}
	switch {
	case req.From == nil:
		v.add("from", "is required")
	case req.To == nil:
		v.add("to", "is required")
	case out.ToMs < out.FromMs:
		v.add("to", "is before from")
	case out.ToMs > nowMS:
		v.add("to", "is %s, which is in the future", req.To.AsTime().Format(time.RFC3339))
	}
	most := uint32(fsm.MaxBackfill)
	switch req.Overlap {
	case carillonv1.Overlap_OVERLAP_UNSPECIFIED, carillonv1.Overlap_OVERLAP_ALLOW:
	case carillonv1.Overlap_OVERLAP_QUEUE_ALL:
		out.InTurn, most = true, fsm.MaxBackfillInTurn
	default:
		v.add("overlap", "is %s; a backfill supports only OVERLAP_ALLOW and OVERLAP_QUEUE_ALL", req.Overlap)
	}
	if out.Max > most {
		v.add("max_occurrences", "is %d; it must be 1 to %d", out.Max, most)
	}
	if req.Priority != nil {
		out.HasPriority, out.Priority = true, v.priority(req.Priority)
	}
	return out
}

// checkBackfillSize checks that the range holds no more than start.Max occurrences of a cron job, which the state machine
// cannot count itself. It returns a copy of start that is tied to the job version that was checked.
func (s *jobService) checkBackfillSize(ctx context.Context, ref jobRef, start *storagev1.StartBackfill) (*storagev1.StartBackfill, error) {
	start = start.CloneVT()
	view, err := query.FindJob(ctx, s.shards, ref.key(), false)
	cron := view.Job.GetSchedule().GetCron()
	if view.Job != nil {
		start.ExpectedVersion = view.Job.Version
	}
	if err != nil || cron == nil {
		return start, err
	}
	done, err := s.eval.slots.take(ctx, evalSlotTimeout)
	if err != nil {
		return nil, err
	}
	defer done()
	_, _, n, more, err := s.eval.calendar.Pass(cron, start.FromMs-1, start.ToMs, fsm.MaxBackfill)
	switch {
	case err != nil:
		return nil, err
	case more:
		return nil, invalidField("max_occurrences", "is %d, but the range contains more than %d occurrences", start.Max, n)
	case n > uint64(start.Max):
		return nil, invalidField("max_occurrences", "is %d, but the range contains %d occurrences", start.Max, n)
	}
	return start, nil
}

// awaitBackfill waits up to taskWait for a backfill to finish and returns its latest progress.
func (s *jobService) awaitBackfill(ctx context.Context, ref jobRef, task *storagev1.Task) (*storagev1.Task, error) {
	end := time.NewTimer(taskWait)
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
		latest, err := query.FindBackfill(ctx, s.shards, ref.key(), task.Id)
		if err != nil {
			return nil, err
		}
		task = cmp.Or(latest, task)
	}
	return task, nil
}

func (s *jobService) cancelBackfill(
	ctx context.Context, req *carillonv1.CancelBackfillRequest,
) (*carillonv1.CancelBackfillResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	v.name("backfill_id", req.BackfillId)
	if err := v.err(); err != nil {
		return nil, err
	}
	cmd := newCommand(ctx)
	cmd.CancelBackfill = &storagev1.CancelBackfill{Tenant: ref.tenant, JobId: ref.id, Id: req.BackfillId}
	result, err := s.shards.propose(ctx, s.shards.ShardOf(ref.tenant, ref.id), cmd)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelBackfillResponse{Task: backfillOf(result.Task)}, nil
}

// backfillOf converts a backfill's task to its API form, with the backfill id that the caller knows.
func backfillOf(t *storagev1.Task) *carillonv1.Task {
	return &carillonv1.Task{
		Id: t.Backfill.GetId(), DoneCount: t.DoneCount, SeenCount: t.SeenCount, Finished: t.Finished,
		Cancelled: t.Backfill.GetCancelled(), CreateTime: timeOf(t.CreatedMs), UpdateTime: timeOf(t.UpdatedMs),
	}
}
