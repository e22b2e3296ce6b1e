package cmd

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/shellword"
	"github.com/carillon-scheduler/carillon/internal/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// WarnOfUnserved follows a table with a warning for each queue that has a backlog and no worker. It ignores a server that cannot
// list its workers.
func (c *Call) WarnOfUnserved(ctx context.Context, queues ...*carillonv1.Queue) {
	if c.Print.JSON || !slices.ContainsFunc(queues, statename.IsStalled) {
		return
	}
	workers, err := c.Client.ListWorkers(ctx, &carillonv1.ListWorkersRequest{})
	if err != nil {
		return
	}
	for _, q := range statename.Unserved(queues, workers) {
		c.Print.Warnf("work is ready in queue %s, and no worker is serving it; start one with: carillon work --queue %s -- COMMAND",
			q.GetName(), shellword.Quote(q.GetName()))
	}
}
