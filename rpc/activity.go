package rpc

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/roster"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// activityService implements ListWorkers and ListUpcomingRuns of ActivityService.
type activityService struct {
	shards shard.Source
	clock  timeSource
	roster *roster.Table
	// peers returns the workers of all nodes. It is nil if the handler does not belong to a node.
	peers func(context.Context) []roster.Report
}

// activityMethods lists ListWorkers and ListUpcomingRuns.
func (s *server) activityMethods() []*method {
	api := s.services.activity
	return []*method{
		unary(s, carillonv1connect.ActivityServiceListWorkersProcedure, maxOtherBytes, api.listWorkers),
		unary(s, carillonv1connect.ActivityServiceListUpcomingRunsProcedure, maxOtherBytes, api.listUpcomingRuns),
		unary(s, carillonv1connect.ActivityServiceGetUpcomingLoadProcedure, maxOtherBytes, s.services.load.getUpcomingLoad),
	}
}
