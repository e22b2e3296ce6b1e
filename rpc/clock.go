package rpc

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/callspec"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *clusterService) getClock(ctx context.Context, _ *carillonv1.GetClockRequest) (*carillonv1.GetClockResponse, error) {
	clock, err := s.clock.Clock(ctx)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetClockResponse{Clock: clockOf(clock), ApiRevision: callspec.Revision}, nil
}

func (s *clusterService) advanceClock(
	ctx context.Context, req *carillonv1.AdvanceClockRequest,
) (*carillonv1.AdvanceClockResponse, error) {
	var v violations
	var goal backend.ClockGoal
	switch g := req.GetGoal().(type) {
	case *carillonv1.AdvanceClockRequest_By:
		goal.ByMS = v.duration("by", g.By, 0, 0, horizon)
	case *carillonv1.AdvanceClockRequest_To:
		goal.ToMS = v.instant("to", g.To, s.clock.NowMS())
	default:
		v.add("to", "or by is required: give a target time or a duration to advance by")
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	advance, err := s.clock.AdvanceClock(ctx, goal)
	if err != nil {
		return nil, err
	}
	return &carillonv1.AdvanceClockResponse{
		Clock: clockOf(advance.Clock), Goal: timeOf(advance.ToMS), Done: advance.Done, Fired: advance.Fired,
	}, nil
}

func clockOf(c backend.ClockStatus) *carillonv1.Clock {
	return &carillonv1.Clock{Time: timeOf(c.NowMS), Virtual: c.Virtual, NextDueTime: optionalTime(c.NextDueMS)}
}
