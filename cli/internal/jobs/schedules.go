package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ScheduleCommand declares the schedule command.
func ScheduleCommand() *cmd.Command {
	return &cmd.Command{
		Name: "schedule", Usage: "Preview schedules and review time zone changes",
		Examples: `# Check a cron expression before you use it.
			carillon schedule preview --cron '0 9 * * MON-FRI'`,
		Subcommands: []*cmd.Command{
			{
				Name: "preview", Usage: "Show when a schedule would fire, including daylight saving time and exclusions",
				Description: "Computes fire times with the same code that fires jobs, and creates nothing. With --job, starts from that\n" +
					"job's schedule and applies the other flags as 'carillon jobs update' would.",
				Examples: `# See how daylight saving time affects a job at 02:30.
					carillon schedule preview --cron '30 2 * * *' --zone Europe/Berlin --after 2027-03-26T00:00:00Z -n 5
					# Try another time zone for an existing job.
					carillon schedule preview --job report --zone America/New_York`,
				Sections: []cmd.Section{{Heading: cmd.Common, Names: "cron every zone n job"}},
				Flags: slices.Concat([]flags.Flag{
					flags.String("job", "Preview the schedule of the existing job with this `ID`"),
					flags.Time("after", "Show only times after this `TIME` (default: now)").Sets("after"),
					flags.Int("n", "Show `N` fire times, at most 1000").Alias("count").Default(10).Sets("count"),
					flags.String("job-id", "`ID` that a new job would have, which determines its --spread offset"),
				}, scheduleFlags()),
				Action: cmd.Remote(previewSchedule),
			},
			{
				Name: "zone-changes", Usage: "List jobs whose fire times changed after a time zone data update",
				Description: "A job stays in this list until its schedule is changed.",
				Examples: `# After an upgrade, list the affected jobs of all tenants.
					carillon schedule zone-changes --all-tenants`,
				Flags: []flags.Flag{
					flags.Bool("all-tenants", "List the jobs of all tenants"),
					flags.Limit,
				},
				Action: cmd.Remote(listZoneChanges),
			},
		},
	}
}

func previewSchedule(ctx context.Context, c *cmd.Call) error {
	if c.Int("n") < 1 {
		return c.Usagef("-n must be at least 1")
	}
	req := &carillonv1.PreviewScheduleRequest{JobId: c.String("job-id"), Count: uint32(c.Int("n"))}
	var err error
	if c.IsSet("job") {
		err = scheduleOfJob(ctx, c, req)
	} else {
		req.Schedule, err = readSchedule(c.Context, nil)
	}
	if err != nil {
		return err
	}
	if req.Schedule == nil {
		return c.Usagef("a schedule is required: use --at, --in, --every, --cron or --job")
	}
	if req.After, err = flags.ReadTime(c.Context, "after"); err != nil {
		return err
	}
	res, err := c.Client.PreviewSchedule(ctx, req)
	if err != nil {
		return err
	}
	return errors.Join(c.Print.Message(res, previewTable(res), previewSummary(res)), refusal(res))
}

// scheduleOfJob fills req with the schedule of the job given by --job, modified by the other flags.
func scheduleOfJob(ctx context.Context, c *cmd.Call, req *carillonv1.PreviewScheduleRequest) error {
	if c.IsSet("job-id") {
		return c.Usagef("--job and --job-id cannot be used together")
	}
	job, err := c.Client.GetJob(ctx, &carillonv1.GetJobRequest{Id: c.String("job"), Tenant: c.Tenant})
	if err != nil {
		return err
	}
	req.JobId, req.Runs = job.GetId(), job.GetRuns()
	if req.Schedule, err = readSchedule(c.Context, job.GetSchedule()); err != nil {
		return err
	}
	if req.Schedule == nil {
		req.Schedule = job.GetSchedule()
	}
	return nil
}

// refusal returns an error if creating a job with the previewed schedule would be rejected.
func refusal(res *carillonv1.PreviewScheduleResponse) error {
	fault := res.GetTooOften()
	if fault == nil {
		return nil
	}
	field := fault.GetField()
	if flag := flags.ForField(field, scheduleFlags(), ""); flag != "" {
		field = flag
	}
	return &exit.UsageError{Text: fmt.Sprintf("a job with this schedule would be rejected: %s %s", field, fault.GetDescription())}
}

// previewTable returns a row for each fire time and for each run of skipped times.
func previewTable(res *carillonv1.PreviewScheduleResponse) [][]string {
	offset := res.GetOffset().AsDuration()
	header := []string{"TIME", "LOCAL", "DAY", "WHAT"}
	if offset > 0 {
		header = append(header, "STARTS")
	}
	rows := [][]string{header}
	for _, t := range res.GetTimes() {
		row := []string{cell.Time(t.GetTime()), t.GetLocal(), "-", previewText(t)}
		if local, err := time.Parse(time.RFC3339Nano, t.GetLocal()); err == nil {
			row[2] = local.Format("Mon")
		}
		if offset > 0 && t.GetVerdict() == carillonv1.PreviewVerdict_PREVIEW_VERDICT_FIRES {
			row = append(row, cell.Time(timestamppb.New(t.GetTime().AsTime().Add(offset))))
		}
		rows = append(rows, row)
	}
	if res.GetEnded() {
		rows = append(rows, []string{"-", "-", "-", "nothing more"})
	}
	return rows
}

// previewText explains whether a previewed time fires, and why.
func previewText(t *carillonv1.PreviewedTime) string {
	_, named, _ := strings.Cut(t.GetNamed(), "T")
	if day, _, _ := strings.Cut(t.GetNamed(), "T"); !strings.HasPrefix(t.GetLocal(), day) {
		named = t.GetNamed()
	}
	var text string
	switch {
	case t.GetVerdict() == carillonv1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_GAP:
		text = fmt.Sprintf("skipped: there is no %s, the clock goes forward", named)
	case t.GetVerdict() == carillonv1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_EXCLUDED:
		text = "excluded"
	case t.GetRule() == carillonv1.FireRule_FIRE_RULE_SHIFTED:
		return fmt.Sprintf("fires in place of %s, which does not exist: the clock goes forward", named)
	case t.GetRule() == carillonv1.FireRule_FIRE_RULE_SECOND_OF_REPEAT:
		_, shown, _ := strings.Cut(t.GetLocal(), "T")
		return fmt.Sprintf("fires at the second %s: the clock goes back", shown[:min(len(shown), len(time.TimeOnly))])
	default:
		return "fires"
	}
	if n := t.GetCount(); n > 1 {
		text += fmt.Sprintf(", %d times until %s", n, cell.Time(t.GetLastTime()))
	}
	return text
}

func previewSummary(res *carillonv1.PreviewScheduleResponse) [][]string {
	rows := append([][]string{{"schedule", scheduleText(res.GetSchedule())}}, scheduleRows(res.GetSchedule())...)
	if res.GetOffset() != nil {
		rows = append(rows, []string{"share of the spread", cell.Duration(res.GetOffset())})
	}
	if res.GetFiresPerDay() > 0 {
		rows = append(rows, []string{"fires a day", fmt.Sprint(res.GetFiresPerDay())}, []string{"fires a year", fmt.Sprint(res.GetFiresPerYear())})
	}
	return append(rows, []string{"zone data", res.GetZoneVersion()})
}

func listZoneChanges(ctx context.Context, c *cmd.Call) error {
	req := &carillonv1.ListZoneChangesRequest{
		Tenant: c.Tenant, AllTenants: c.Bool("all-tenants"), PageSize: c.PageSize(),
	}
	header := []string{"JOB", "ZONE", "FROM", "TO", "CHANGED", "WAS", "IS"}
	if req.AllTenants {
		req.Tenant, header = "", append([]string{"TENANT"}, header...)
	}
	return cmd.List(c, "changes", c.Client.ListZoneChanges(ctx, req), header,
		func(z *carillonv1.ZoneChange) []string {
			row := []string{
				z.GetJobId(), z.GetZone(), z.GetFromVersion(), z.GetToVersion(), cell.Time(z.GetChangeTime()),
				cell.Time(z.GetOldNext().GetTime()), cell.Time(z.GetNewNext().GetTime()),
			}
			if req.AllTenants {
				row = append([]string{z.GetTenant()}, row...)
			}
			return row
		})
}
