package cluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/check"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

var verifyResults = map[backend.VerifyResult]carillonv1.VerifyResult{
	backend.VerifyOK: carillonv1.VerifyResult_VERIFY_RESULT_OK, backend.VerifyIncomplete: carillonv1.VerifyResult_VERIFY_RESULT_INCOMPLETE,
	backend.VerifyWrong: carillonv1.VerifyResult_VERIFY_RESULT_WRONG,
}

func (s *Service) VerifyCluster(
	ctx context.Context, req *carillonv1.VerifyClusterRequest,
) (*carillonv1.VerifyClusterResponse, error) {
	var v validate.Violations
	if n := len(req.GetShards()); n > limits.MaxVerified {
		v.Add("shards", "has %d; at most %d are allowed", n, limits.MaxVerified)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	reports, err := s.Verifier.VerifyShards(ctx, slices.Compact(slices.Sorted(slices.Values(req.GetShards()))))
	if err != nil {
		return nil, err
	}
	res, worst := &carillonv1.VerifyClusterResponse{}, backend.VerifyOK
	for i := range reports {
		worst = max(worst, reports[i].Result)
		res.Shards = append(res.Shards, verificationOf(&reports[i]))
	}
	res.Result = verifyResults[worst]
	return res, nil
}

func verificationOf(report *backend.ShardVerification) *carillonv1.ShardVerification {
	shard := &carillonv1.ShardVerification{
		Shard: report.Shard, Result: verifyResults[report.Result], Index: report.Index, ClusterViolations: ruleViolationsOf(report.ClusterViolations),
	}
	for _, problem := range report.Problems {
		shard.Problems = append(shard.Problems, strings.ToValidUTF8(problem, "\uFFFD"))
	}
	for _, r := range report.Replicas {
		replica := &carillonv1.ReplicaVerification{Node: r.Node, Done: r.Done}
		if r.Done {
			replica.Digest, replica.Chain = fmt.Sprintf("%016x", r.Digest), fmt.Sprintf("%016x", r.Chain)
			replica.Rows, replica.ViolationCount = r.Rows, r.ViolationCount
		}
		replica.Violations = ruleViolationsOf(r.Violations)
		shard.Replicas = append(shard.Replicas, replica)
	}
	return shard
}

func ruleViolationsOf(found []check.Violation) (out []*carillonv1.Violation) {
	for _, v := range found {
		out = append(out, &carillonv1.Violation{
			Rule: v.Rule, Row: strings.Trim(strconv.QuoteToASCII(string(v.Key)), `"`), Detail: strings.ToValidUTF8(v.Detail, "\uFFFD"),
		})
	}
	return out
}
