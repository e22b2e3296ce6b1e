package rpc

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/throughput"

	"github.com/carillon-scheduler/carillon/internal/roster"
	"github.com/carillon-scheduler/carillon/internal/shard"
)

// activityService implements ActivityService: connected workers, upcoming runs and load, throughput, failures, and waiting for a job.
type activityService struct {
	shards shard.Source
	clock  timeSource
	events *eventlog.Reader
	// stopping is closed when the node begins to shut down.
	stopping <-chan struct{}
	// workers returns the workers of every node.
	workers func(context.Context) []roster.Report
	// throughput returns the recent activity of every node.
	throughput func(context.Context, *throughput.Query) []throughput.Report
	counter    *query.LoadCounter

	// counting lets one call use the counter at a time, which leaves the other CPUs to scheduling.
	counting oneAtATime
}
