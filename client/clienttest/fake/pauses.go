package fake

import (
	"context"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// pauseService stores pause rules but does not enforce them.
type pauseService struct{ *Server }

func (s pauseService) CreatePauseRule(
	_ context.Context, req *carillonv1.CreatePauseRuleRequest,
) (*carillonv1.CreatePauseRuleResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rule := proto.CloneOf(req.GetRule())
	if s.rules[rule.GetId()] != nil {
		return nil, Fail(connect.CodeAlreadyExists, "the rule exists")
	}
	rule.Version, rule.CreateTime = 1, timestamppb.Now()
	s.rules[rule.GetId()] = rule
	return &carillonv1.CreatePauseRuleResponse{Rule: rule}, nil
}

func (s pauseService) GetPauseRule(
	_ context.Context, req *carillonv1.GetPauseRuleRequest,
) (*carillonv1.GetPauseRuleResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rule := s.rules[req.GetId()]
	if rule == nil {
		return nil, missing("pause rule", req.GetId())
	}
	return &carillonv1.GetPauseRuleResponse{Rule: proto.CloneOf(rule)}, nil
}

func (s pauseService) ListPauseRules(
	_ context.Context, req *carillonv1.ListPauseRulesRequest,
) (*carillonv1.ListPauseRulesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	res := &carillonv1.ListPauseRulesResponse{}
	res.Rules, res.NextPageToken = page(sorted(s.rules), req.GetPageSize(), req.GetPageToken())
	return proto.CloneOf(res), nil
}

func (s pauseService) DeletePauseRule(
	_ context.Context, req *carillonv1.DeletePauseRuleRequest,
) (*carillonv1.DeletePauseRuleResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rules[req.GetId()] == nil {
		return nil, missing("pause rule", req.GetId())
	}
	delete(s.rules, req.GetId())
	return &carillonv1.DeletePauseRuleResponse{}, nil
}
