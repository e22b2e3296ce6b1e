package cmd

import (
	"context"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// WarnOfUnserved follows a table with a warning for each queue that has a backlog and no worker.
func (c *Call) WarnOfUnserved(ctx context.Context, queues ...*carillonv1.Queue) {
	if c.Print.JSON || !slices.ContainsFunc(queues, statename.IsStalled) {
		return
	}
	workers, err := c.Client.ListWorkers(ctx, &carillonv1.ListWorkersRequest{})
	if err != nil {
		c.WarnOfMissing("the check for queues without a worker", err)
		return
	}
	for _, q := range statename.Unserved(queues, workers) {
		c.Print.Warnf("work is ready in queue %s, and no worker is serving it; start one with: carillon work --queue %s -- COMMAND",
			q.GetName(), usertext.ShellQuote(q.GetName()))
	}
}

// WarnOfMissing says why an addition to a command's output could not be loaded. It says nothing if that is to be expected: the caller
// lacks permission, the subject is gone, or the command was interrupted.
func (c *Call) WarnOfMissing(what string, err error) {
	if errors.Is(err, client.ErrPermissionDenied) || errors.Is(err, client.ErrNotFound) || errors.Is(err, context.Canceled) {
		return
	}
	c.Print.Warnf("%s is unavailable: %s", what, err)
}
