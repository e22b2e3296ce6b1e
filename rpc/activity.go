package rpc

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/roster"
)

// activityService implements ListWorkers and ListUpcomingRuns of ActivityService.
type activityService struct {
	shards shardReader
	clock  timeSource
	roster *roster.Table
	// peers returns the workers of all nodes. It is nil if the handler does not belong to a node.
	peers func(context.Context) []roster.Report
}

// activityMethods lists ListWorkers and ListUpcomingRuns.
func (s *server) activityMethods() []*method { return nil }
