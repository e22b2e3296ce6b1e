package cluster

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func (s *Service) GetClock(ctx context.Context, _ *carillonv1.GetClockRequest) (*carillonv1.GetClockResponse, error) {
	clock, err := s.Clock.Clock(ctx)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetClockResponse{Clock: clockOf(clock), ApiRevision: callspec.Revision}, nil
}

func (s *Service) AdvanceClock(
	ctx context.Context, req *carillonv1.AdvanceClockRequest,
) (*carillonv1.AdvanceClockResponse, error) {
	var v validate.Violations
	var goal backend.ClockGoal
	switch g := req.GetGoal().(type) {
	case *carillonv1.AdvanceClockRequest_By:
		goal.ByMS = v.Duration("by", g.By, 0, 0, limits.Horizon)
	case *carillonv1.AdvanceClockRequest_To:
		goal.ToMS = v.Instant("to", g.To, s.Clock.NowMS())
	default:
		v.Add("to", "or by is required: give a target time or a duration to advance by")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	advance, err := s.Clock.AdvanceClock(ctx, goal)
	if err != nil {
		return nil, err
	}
	return &carillonv1.AdvanceClockResponse{
		Clock: clockOf(advance.Clock), Goal: convert.Time(advance.ToMS), Done: advance.Done, Fired: advance.Fired,
	}, nil
}

func clockOf(c backend.ClockStatus) *carillonv1.Clock {
	return &carillonv1.Clock{Time: convert.Time(c.NowMS), Virtual: c.Virtual, NextDueTime: convert.OptionalTime(c.NextDueMS)}
}
