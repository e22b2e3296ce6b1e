package queues

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func showDemand(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.GetQueueDemand(ctx, &carillonv1.GetQueueDemandRequest{Name: c.Args().First()})
	if err != nil {
		return err
	}
	return c.Print.Message(res, [][]string{
		{"demand", cell.Count(uint64(res.GetDemand()), res.GetIncomplete())},
		{"running", fmt.Sprint(res.GetRunning())}, {"startable", fmt.Sprint(res.GetStartable())},
	})
}
