package queues

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/result"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
)

// getQueueForTenants is GetQueue for a caller who may read only some tenants' jobs in the queue. It counts nothing, and a queue that the
// caller may not see is like one that does not exist.
func (s *Service) getQueueForTenants(ctx context.Context, req *carillonv1.GetQueueRequest) (*carillonv1.GetQueueResponse, error) {
	view, err := guard.CallerOf(ctx).ViewOfQueues(ctx, s.Shards, req.Stale, s.Clock.NowMS())
	if err != nil {
		return nil, err
	}
	switch settings, err := s.Store.Queue(ctx, req.Name); {
	case err != nil && !propose.RefusedWith(err, result.NotFound):
		return nil, err
	case err == nil && view.Shows(req.Name):
		return &carillonv1.GetQueueResponse{Queue: s.queueOf(settings)}, nil
	case req.WithCounts && view.Used[req.Name]:
		return &carillonv1.GetQueueResponse{Queue: &carillonv1.Queue{Name: req.Name}}, nil
	}
	return nil, apierror.NotFound("queue %q has no settings, or your tenants do not use it", req.Name)
}
