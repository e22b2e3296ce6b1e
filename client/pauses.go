package client

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// CreatePauseRule pauses all jobs that have the rule's labels. A rule without an id
// gets a random one. The response lists the shards that have not applied the rule yet;
// jobs on those shards may still start until they do.
func (c *Client) CreatePauseRule(
	ctx context.Context, req *carillonv1.CreatePauseRuleRequest,
) (*carillonv1.CreatePauseRuleResponse, error) {
	if req.GetRule() != nil && req.GetRule().GetId() == "" {
		req = proto.CloneOf(req)
		req.Rule.Id = newKey()
	}
	return unary(ctx, c, standard, c.pauses.CreatePauseRule, req)
}

// GetPauseRule returns a pause rule, or [ErrNotFound] if there is none with that id.
func (c *Client) GetPauseRule(ctx context.Context, req *carillonv1.GetPauseRuleRequest) (*carillonv1.PauseRule, error) {
	res, err := unary(ctx, c, standard, c.pauses.GetPauseRule, req)
	return res.GetRule(), err
}

// ListPauseRules iterates over all pause rules, paging like [Client.ListJobs].
func (c *Client) ListPauseRules(
	ctx context.Context, req *carillonv1.ListPauseRulesRequest,
) iter.Seq2[*carillonv1.PauseRule, error] {
	return paging.Items(pages(ctx, c, standard, c.pauses.ListPauseRules, req), (*carillonv1.ListPauseRulesResponse).GetRules)
}

// DeletePauseRule deletes a pause rule, which lifts its pause. It is retried only if
// the failed try is known to have had no effect.
func (c *Client) DeletePauseRule(
	ctx context.Context, req *carillonv1.DeletePauseRuleRequest,
) (*carillonv1.DeletePauseRuleResponse, error) {
	return unary(ctx, c, standard, c.pauses.DeletePauseRule, req)
}
