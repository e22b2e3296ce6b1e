package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var activityExamples = map[string]string{
	"carillon jobs upcoming": `# Show what will run in the mail queue during the next hour.
		carillon jobs upcoming --queue mail --until +1h`,
	"carillon throughput": `# Show the last 15 minutes of every tenant.
		carillon throughput --all-tenants
		# Show the last hour of the mail queue, minute by minute.
		carillon throughput --queue mail --window 1h`,
	"carillon workers": `# Show the connected workers.
		carillon workers list`,
	"carillon workers list": `# Check whether any worker serves the mail queue.
		carillon workers list --queue mail`,
}

// upcomingCommands returns jobs upcoming.
func (p *program) upcomingCommands() []*cli.Command {
	return []*cli.Command{p.clientCommand(cli.Command{
		Name: "upcoming", Usage: "List the next run of each job, and pending retries, in time order",
		Description: "A recurring job is listed once. Runs are also listed if their queue, their tenant or a rule is paused, but they\n" +
			"do not start during the pause.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "queue", Usage: "List only runs in this `QUEUE`"},
			&cli.StringFlag{Name: "until", Usage: "List only runs that are due by this `TIME`, or within a duration such as +1h"},
			limitFlag(),
		},
	}, p.listUpcoming)}
}

func (p *program) listUpcoming(ctx context.Context, c *call) error {
	until, err := instantFlag(c.Context, "until")
	if err != nil {
		return err
	}
	runs := c.client.ListUpcomingRuns(ctx, &carillonv1.ListUpcomingRunsRequest{
		Tenant: c.tenant, Queue: c.String("queue"), Until: until, PageSize: pageSize(c.Int("limit")),
	})
	header := []string{"TIME", "JOB", "QUEUE", "KIND", "ATTEMPT", "EXECUTION"}
	more, err := list(c.print, "runs", runs, c.Int("limit"), header, func(r *carillonv1.UpcomingRun) []string {
		return []string{instant(r.GetTime()), r.GetJobId(), r.GetQueue(), upcomingKind(r), fmt.Sprint(r.GetAttempt()), orDash(r.GetExecutionId())}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

func upcomingKind(r *carillonv1.UpcomingRun) string {
	switch {
	case r.GetRecurring():
		return "recurring"
	case r.GetAttempt() > 1:
		return "retry"
	}
	return "once"
}
