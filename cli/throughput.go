package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// throughputCommand returns the throughput command.
func (p *program) throughputCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "throughput", Usage: "Show recent throughput, failures, lateness and backlog",
		Description: "Each row is an interval of 5 seconds, 1 minute or 15 minutes, depending on the window. The table leaves out idle\n" +
			"intervals. Nodes keep these figures in memory, so a node that restarts loses its part.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "window", Usage: "Look back this `DURATION`, from 1m to 24h", DefaultText: "15m"},
			&cli.StringFlag{Name: "queue", Usage: "Show only this `QUEUE`"},
			&cli.BoolFlag{Name: "all-tenants", Usage: "Sum every tenant that you may read, instead of showing only --tenant"},
		},
	}, p.showThroughput)
}

func (p *program) showThroughput(ctx context.Context, c *call) error {
	window, err := durationFlag(c.Context, "window")
	if err != nil {
		return err
	}
	req := &carillonv1.GetThroughputRequest{Tenant: c.tenant, Queue: c.String("queue"), Window: window}
	if c.Bool("all-tenants") {
		req.Tenant = ""
	}
	res, err := c.client.GetThroughput(ctx, req)
	if err != nil {
		return err
	}
	if err := c.print.message(res, func() [][]string { return throughputRows(res.GetPoints()) }); err != nil {
		return err
	}
	if nodes := res.GetUnreachableNodes(); len(nodes) > 0 {
		p.warn("the activity of these nodes is missing, because they are unreachable or not upgraded yet: %s; see carillon cluster status",
			strings.Join(nodes, ", "))
	} else if res.GetIncomplete() {
		p.warn("the figures may be too low, because a node did not respond or could not record every tenant and queue separately")
	}
	if from := res.GetKnownFrom(); from != nil {
		p.warn("activity before %s may be missing, because a node started then", instant(from))
	}
	return nil
}

// throughputRows returns a header, the intervals that are not idle, and the totals.
func throughputRows(points []*carillonv1.ThroughputPoint) [][]string {
	cells := func(label string, p *carillonv1.ThroughputPoint) []string {
		return []string{label, fmt.Sprint(p.GetStarted()), fmt.Sprint(p.GetSucceeded()), fmt.Sprint(p.GetFailed()), fmt.Sprint(p.GetDeadLettered())}
	}
	rows := [][]string{{"TIME", "STARTED", "SUCCEEDED", "FAILED", "DEAD", "LATENESS P50", "LATENESS P99", "BACKLOG"}}
	total := &carillonv1.ThroughputPoint{}
	for _, p := range points {
		if p.GetStarted()+p.GetSucceeded()+p.GetFailed()+p.GetDeadLettered()+p.GetBacklog() == 0 {
			continue
		}
		rows = append(rows, append(cells(instant(p.GetTime()), p), length(p.GetLatenessP50()), length(p.GetLatenessP99()), fmt.Sprint(p.GetBacklog())))
		total.Started += p.GetStarted()
		total.Succeeded += p.GetSucceeded()
		total.Failed += p.GetFailed()
		total.DeadLettered += p.GetDeadLettered()
	}
	return append(rows, append(cells("total", total), "-", "-", "-"))
}
