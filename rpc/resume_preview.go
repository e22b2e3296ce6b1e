package rpc

import (
	"context"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *jobService) previewResume(
	ctx context.Context, req *carillonv1.PreviewResumeRequest,
) (*carillonv1.PreviewResumeResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	rule := v.resumeRule("resume_rule", req.ResumeRule)
	if err := v.err(); err != nil {
		return nil, err
	}
	done, err := s.eval.slots.take(ctx, evalSlotTimeout)
	if err != nil {
		return nil, err
	}
	defer done()
	preview, err := query.PreviewResume(ctx, s.shards, s.eval.calendar, ref.key(), req.Stale, rule, s.clock.NowMS())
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
