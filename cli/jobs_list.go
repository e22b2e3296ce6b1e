package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) listJobsCommand() *cli.Command {
	return p.readCommand(cli.Command{
		Name: "list", Usage: "List jobs",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "queue", Usage: "List only jobs in this `QUEUE`"},
			&cli.StringFlag{Name: "state", Usage: "List only jobs in this `STATE`: active, paused, exhausted (no occurrences left) or deleted"},
			&cli.StringFlag{Name: "prefix", Usage: "List only jobs whose ID starts with `PREFIX`"},
			&cli.StringSliceFlag{Name: "label", Usage: "List only jobs with this label: `KEY=VALUE`, or KEY for any value; repeatable"},
			limitFlag(),
		},
	}, p.listJobs)
}

func (p *program) listJobs(ctx context.Context, c *call) error {
	state, err := parseEnum(c.Context, "state", "JOB_STATE_", carillonv1.JobState_value)
	if err != nil {
		return err
	}
	jobs := c.client.ListJobs(ctx, &carillonv1.ListJobsRequest{
		Tenant: c.tenant, Queue: c.String("queue"), State: carillonv1.JobState(state), IdPrefix: c.String("prefix"),
		Label: c.StringSlice("label"), PageSize: pageSize(c.Int("limit")), WithLastRun: true, Stale: c.stale, MaxStaleness: c.maxStaleness,
	})
	header := []string{"ID", "QUEUE", "STATE", "SCHEDULE", "NEXT", "RUNS", "LAST RUN"}
	more, err := list(c.print, "jobs", jobs, c.Int("limit"), header, func(j *carillonv1.Job) []string {
		return []string{
			j.GetId(), orDash(j.GetQueue()), jobStateText(j), scheduleText(j.GetSchedule()),
			instant(j.GetNextTime()), runsText(j), lastRunCell(j.GetLastRun()),
		}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

// lastRunCell formats the state of a job's last run.
func lastRunCell(r *carillonv1.LastRun) string {
	switch {
	case r == nil:
		return "-"
	case r.GetRemoved():
		return "unknown"
	case r.GetStartTime() == nil:
		return enum(r.GetState(), "EXECUTION_STATE_") + " (never started)"
	}
	return enum(r.GetState(), "EXECUTION_STATE_")
}

// pageSize returns one more than limit, to detect further results, or the largest page size for a large or absent limit.
func pageSize(limit int) int32 {
	if limit <= 0 || limit >= 1000 {
		return 1000
	}
	return int32(limit) + 1
}
