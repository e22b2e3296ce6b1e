package jobs

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func upcomingCommand() *cmd.Command {
	return &cmd.Command{
		Name: "upcoming", Usage: "List the next run of each job, and pending retries, in time order",
		Description: "A recurring job is listed once. Runs are also listed if their queue, their tenant or a rule is paused, but they\n" +
			"do not start during the pause.",
		Examples: `# Show what will run in the mail queue during the next hour.
			carillon jobs upcoming --queue mail --until +1h`,
		Flags: []flags.Flag{
			flags.String("queue", "List only runs in this `QUEUE`"),
			flags.Time("until", "List only runs that are due by this `TIME`, or within a duration such as +1h"),
			flags.Limit,
		},
		Action: cmd.Remote(listUpcoming),
	}
}

func listUpcoming(ctx context.Context, c *cmd.Call) error {
	until, err := flags.ReadEnd(c.Context, "until")
	if err != nil {
		return err
	}
	runs := c.Client.ListUpcomingRuns(ctx, &carillonv1.ListUpcomingRunsRequest{
		Tenant: c.Tenant, Queue: c.String("queue"), Until: until, PageSize: c.PageSize(), WithSummary: true,
	})
	header := []string{"TIME", "JOB", "QUEUE", "KIND", "ATTEMPT", "EXECUTION"}
	names := output.Names[*carillonv1.UpcomingRun]{Heading: "NAME", Of: func(r *carillonv1.UpcomingRun) (string, bool) {
		return cell.JobName(r.GetJobSummary(), r.GetJobId())
	}}
	return cmd.ListNamed(c, "runs", runs, header, names, func(r *carillonv1.UpcomingRun) []string {
		return []string{cell.Time(r.GetTime()), r.GetJobId(), r.GetQueue(), upcomingKind(r), fmt.Sprint(r.GetAttempt()), cell.OrDash(r.GetExecutionId())}
	})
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
