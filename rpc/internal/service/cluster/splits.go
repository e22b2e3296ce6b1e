package cluster

import (
	"context"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements SplitService: it starts, cancels and reports the division of a shard, and configures automatic splits.

const minNewNodeDelay, maxNewNodeDelay = time.Second, 30 * 24 * time.Hour

// Splits has a method for each call. It is safe for concurrent use.
type Splits struct{ Splitter backend.Splitter }

func (s *Splits) SplitShard(ctx context.Context, req *carillonv1.SplitShardRequest) (*carillonv1.SplitShardResponse, error) {
	if err := requireShard(req.Shard); err != nil {
		return nil, err
	}
	split, err := s.Splitter.StartSplit(ctx, backend.SplitRequest{Shard: req.Shard, DryRun: req.DryRun, LoosenKeyLimits: req.LoosenKeyLimits})
	if err != nil {
		return nil, err
	}
	return &carillonv1.SplitShardResponse{Split: convert.Split(split), LoosenedQueues: split.LoosenedQueues}, nil
}

func (s *Splits) CancelSplit(ctx context.Context, req *carillonv1.CancelSplitRequest) (*carillonv1.CancelSplitResponse, error) {
	if err := requireShard(req.Shard); err != nil {
		return nil, err
	}
	split, err := s.Splitter.CancelSplit(ctx, req.Shard)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelSplitResponse{Split: convert.Split(split)}, nil
}

func (s *Splits) GetSplit(ctx context.Context, _ *carillonv1.GetSplitRequest) (*carillonv1.GetSplitResponse, error) {
	split, err := s.Splitter.SplitStatus(ctx)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetSplitResponse{Split: convert.Split(split)}, nil
}

func (s *Splits) GetAutoSplit(ctx context.Context, _ *carillonv1.GetAutoSplitRequest) (*carillonv1.GetAutoSplitResponse, error) {
	auto, err := s.Splitter.AutoSplit(ctx)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetAutoSplitResponse{AutoSplit: convert.AutoSplit(&auto)}, nil
}

func (s *Splits) UpdateAutoSplit(ctx context.Context, req *carillonv1.UpdateAutoSplitRequest) (*carillonv1.UpdateAutoSplitResponse, error) {
	patch := backend.AutoSplitPatch{Enabled: req.Enabled, LoosenKeyLimits: req.LoosenKeyLimits, MaxJobs: req.MaxJobs, MaxBytes: req.MaxBytes}
	var v validate.Violations
	if req.NewNodeDelay != nil {
		patch.NewNodeDelayMS = new(v.Duration("new_node_delay", req.NewNodeDelay, 0, minNewNodeDelay, maxNewNodeDelay))
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	auto, err := s.Splitter.UpdateAutoSplit(ctx, patch)
	if err != nil {
		return nil, err
	}
	return &carillonv1.UpdateAutoSplitResponse{AutoSplit: convert.AutoSplit(&auto)}, nil
}

func requireShard(id uint32) error {
	if id == 0 {
		return apierror.InvalidField("shard", "is required; carillon cluster status --shards lists the ids")
	}
	return nil
}
