// Package activity implements the tasks, throughput and workers commands. Package cli mounts it. It starts no goroutines.
package activity

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ThroughputCommand declares the throughput command.
func ThroughputCommand() *cmd.Command {
	return &cmd.Command{
		Name: "throughput", Usage: "Show recent throughput, failures, lateness and backlog",
		Description: "Each row is an interval of 5 seconds, 1 minute or 15 minutes, depending on the window. The table leaves out idle\n" +
			"intervals. Nodes keep these figures in memory, so a node that restarts loses its part.",
		Examples: `# Show the last 15 minutes of every tenant.
			carillon throughput --all-tenants
			# Show the last hour of the mail queue, minute by minute.
			carillon throughput --queue mail --window 1h`,
		Flags: []flags.Flag{
			flags.String("window", "Look back this `DURATION`, from 1m to 24h").DefaultText("15m"),
			flags.String("queue", "Show only this `QUEUE`"),
			flags.Bool("all-tenants", "Sum every tenant that you may read, instead of showing only --tenant"),
		},
		Action: cmd.Remote(showThroughput),
	}
}

func showThroughput(ctx context.Context, c *cmd.Call) error {
	window, err := flags.ReadDuration(c.Context, "window")
	if err != nil {
		return err
	}
	req := &carillonv1.GetThroughputRequest{Tenant: c.Tenant, Queue: c.String("queue"), Window: window}
	if c.Bool("all-tenants") {
		req.Tenant = ""
	}
	res, err := c.Client.GetThroughput(ctx, req)
	if err != nil {
		return err
	}
	if err := c.Print.Message(res, throughputRows(res.GetPoints())); err != nil {
		return err
	}
	if nodes := res.GetUnreachableNodes(); len(nodes) > 0 {
		c.Print.Warnf("the activity of these nodes is missing, because they are unreachable: %s; see carillon cluster status",
			strings.Join(nodes, ", "))
	} else if res.GetIncomplete() {
		c.Print.Warnf("the figures may be too low, because a node did not respond or could not record every tenant and queue separately")
	}
	if from := res.GetKnownFrom(); from != nil {
		c.Print.Warnf("activity before %s may be missing, because a node started then", cell.Time(from))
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
		rows = append(rows, append(cells(cell.Time(p.GetTime()), p), cell.Duration(p.GetLatenessP50()), cell.Duration(p.GetLatenessP99()), fmt.Sprint(p.GetBacklog())))
		total.Started += p.GetStarted()
		total.Succeeded += p.GetSucceeded()
		total.Failed += p.GetFailed()
		total.DeadLettered += p.GetDeadLettered()
	}
	return append(rows, append(cells("total", total), "-", "-", "-"))
}
