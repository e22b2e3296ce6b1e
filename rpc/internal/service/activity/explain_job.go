package activity

import (
	"context"
	"errors"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) ExplainJob(ctx context.Context, req *carillonv1.ExplainJobRequest) (*carillonv1.ExplainJobResponse, error) {
	var v validate.Violations
	job := v.Job(req.Id, req.Tenant).Key()
	if req.ExecutionId != "" {
		if id := v.Execution("execution_id", req.ExecutionId); len(v.List) == 0 && (id.Tenant != job.Tenant || id.JobID != job.JobID) {
			v.Add("execution_id", "belongs to another job or tenant")
		}
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	caller := guard.CallerOf(ctx)
	in := &explainInput{NowMS: s.Clock.NowMS(), MayRead: caller.MayRead, MayReadErrors: caller.SearchPermit(job.Tenant)}
	var err error
	if in.Situation, err = reads.ReadSituation(ctx, s.Shards, job, req.ExecutionId, in.NowMS); errors.Is(err, reads.ErrNoLeader) {
		return s.explainNoLeader(s.Shards.ShardOf(job.Tenant, job.JobID))
	} else if err != nil {
		return nil, err
	}
	res := &carillonv1.ExplainJobResponse{Queue: in.Queue, Incomplete: in.More}
	if in.HasDueWork() {
		in.Usage = reads.ReadUsage(ctx, s.Shards, false, in.RateLimits(), in.NowMS)
		workers := s.listWorkers(ctx, in.Usage)
		in.Workers, res.Incomplete = workers.Workers, res.Incomplete || workers.Incomplete || len(workers.UnreachableNodes) > 0
	}
	res.Explanations = explainJob(in)
	return res, nil
}

// explainNoLeader fails on a node that is stopping, whose replicas are gone although the shard may be healthy.
func (s *Service) explainNoLeader(shardID uint32) (*carillonv1.ExplainJobResponse, error) {
	select {
	case <-s.Stopping:
		return nil, &shard.Unavailable{Reason: "the node is stopping"}
	default:
		return &carillonv1.ExplainJobResponse{Explanations: []*carillonv1.Explanation{explainNoLeader(shardID)}}, nil
	}
}
