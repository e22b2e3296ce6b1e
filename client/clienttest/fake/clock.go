package fake

import (
	"context"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// fakeStep is the most that one AdvanceClock call advances the clock.
const fakeStep = 24 * time.Hour

// VirtualClock makes the server report a virtual clock that is set to at. Jobs ignore it: the fake schedules them by the real
// clock.
func (s *Server) VirtualClock(at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.virtual = at
}

// clock returns the clock status that the server reports. The caller must hold the lock.
func (s clusterService) clock() *carillonv1.Clock {
	if s.virtual.IsZero() {
		return &carillonv1.Clock{Time: timestamppb.Now()}
	}
	return &carillonv1.Clock{
		Time: timestamppb.New(s.virtual), Virtual: true, NextDueTime: timestamppb.New(s.virtual.Truncate(time.Hour).Add(time.Hour)),
	}
}

func (s clusterService) GetClock(
	context.Context, *carillonv1.GetClockRequest,
) (*carillonv1.GetClockResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &carillonv1.GetClockResponse{Clock: s.clock()}, nil
}

// AdvanceClock advances the clock by at most a day per call, and pretends that something fires every hour.
func (s clusterService) AdvanceClock(
	_ context.Context, req *carillonv1.AdvanceClockRequest,
) (*carillonv1.AdvanceClockResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.virtual.IsZero() {
		return nil, Fail(connect.CodeFailedPrecondition, "this server keeps its machine's time")
	}
	goal := s.virtual.Add(req.GetBy().AsDuration())
	if req.GetTo() != nil {
		goal = req.GetTo().AsTime()
	}
	if goal.Before(s.virtual) {
		return nil, Fail(connect.CodeFailedPrecondition, "the clock does not go back")
	}
	from := s.virtual
	if s.virtual = goal; goal.Sub(from) > fakeStep {
		s.virtual = from.Add(fakeStep)
	}
	return &carillonv1.AdvanceClockResponse{
		Clock: s.clock(), Goal: timestamppb.New(goal), Done: s.virtual.Equal(goal),
		Fired: uint64(s.virtual.Truncate(time.Hour).Sub(from.Truncate(time.Hour)) / time.Hour),
	}, nil
}
