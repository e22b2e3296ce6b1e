package queues

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// GetQueueDemand implements ScalingService.
func (s *Service) GetQueueDemand(ctx context.Context, req *carillonv1.GetQueueDemandRequest) (*carillonv1.GetQueueDemandResponse, error) {
	var v validate.Violations
	if v.Name("name", req.Name); len(v.List) > 0 {
		return nil, v.Err()
	}
	counted, err := reads.CountDemand(ctx, s.Shards, req.Name, s.Clock.NowMS())
	if err != nil {
		return nil, err
	}
	d := counted.ByQueue[req.Name]
	running, startable := uint32(d.Running), uint32(d.Startable())
	return &carillonv1.GetQueueDemandResponse{
		Demand: new(running + startable), Running: &running, Startable: &startable, Incomplete: counted.More || d.More,
	}, nil
}
