package jobs

import (
	"context"
	"maps"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) PreviewResume(
	ctx context.Context, req *carillonv1.PreviewResumeRequest,
) (*carillonv1.PreviewResumeResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	rule := storagev1.CatchUp(req.ResumeRule)
	if err := v.Err(); err != nil {
		return nil, err
	}
	done, err := s.Eval.Slots.Take(ctx, timetable.EvalSlotTimeout)
	if err != nil {
		return nil, err
	}
	defer done()
	preview, err := reads.PreviewResume(ctx, s.Shards, s.Eval.Calendar, ref.Key(), req.Stale, rule, s.Clock.NowMS())
	if err != nil {
		return nil, err
	}
	res := &carillonv1.PreviewResumeResponse{
		Fired: preview.Fired, Held: preview.Held, IsMore: preview.More, StoppedBy: preview.StoppedBy,
	}
	for _, why := range slices.Sorted(maps.Keys(preview.Skipped)) {
		res.Skipped = append(res.Skipped, &carillonv1.SkippedCount{Why: why, Count: preview.Skipped[why]})
	}
	return res, nil
}
