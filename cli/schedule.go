package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// scheduleFlags returns the flags that define a job's schedule.
func scheduleFlags() []cli.Flag {
	const when = "when:"
	return []cli.Flag{
		&cli.StringFlag{Name: "at", Category: when, Usage: "Run once at this `TIME` (RFC 3339, a local time with --zone, or an offset such as +90m)"},
		&cli.StringFlag{
			Name: "in", Aliases: []string{"delay"}, Category: when, Usage: "Run once after this `DURATION`, such as 90s, 1h30m or 7d",
		},
		&cli.StringFlag{Name: "every", Category: when, Usage: "Run repeatedly at this `INTERVAL`"},
		&cli.StringFlag{Name: "anchor", Category: when, Usage: "Align the occurrences of --every to this `TIME`"},
		&cli.StringSliceFlag{Name: "cron", Category: when, Usage: "Run on this cron `EXPRESSION`, such as '30 2 * * MON-FRI' or @daily; repeatable"},
		&cli.StringFlag{Name: "cron-dialect", Category: when, Usage: "`SYNTAX` of the cron expressions: standard, quartz or eventbridge"},
		&cli.StringFlag{Name: "zone", Category: when, Usage: "Time `ZONE` of --cron (default: UTC) or of a local time in --at, such as Europe/Berlin"},
		&cli.StringFlag{Name: "gap", Category: when, Usage: "`POLICY` for a run in the hour that daylight saving time skips: shift or skip (default: shift)"},
		&cli.StringFlag{Name: "repeat", Category: when, Usage: "Which `RUN` to keep when daylight saving time repeats an hour: first, last or both (default: first)"},
		&cli.StringSliceFlag{Name: "exclude-date", Category: when, Usage: "Do not run on this `DATE`, or in a range such as 2026-12-24..2027-01-06; repeatable"},
		&cli.StringFlag{Name: "exclude-weekdays", Category: when, Usage: "Do not run on these `DAYS`, such as SAT,SUN"},
		&cli.StringSliceFlag{Name: "exclude-cron", Category: when, Usage: "Do not run at times that match this cron `EXPRESSION`; repeatable"},
		&cli.StringFlag{Name: "start", Category: when, Usage: "Do not run before this `TIME`"},
		&cli.StringFlag{Name: "end", Category: when, Usage: "Do not run after this `TIME`"},
		&cli.Uint64Flag{Name: "max-runs", Category: when, Usage: "Stop after `N` occurrences", DefaultText: "no limit"},
		&cli.StringFlag{Name: "spread", Category: when, Usage: "Jitter: delay every run by a fixed offset of up to this `DURATION`, derived from the job ID"},
		&cli.Int64Flag{Name: "max-fires-per-day", Category: when, Usage: "Reject the schedule if it fires more than `N` times a day", DefaultText: "no limit"},
	}
}

// scheduleKinds lists the flags that select a kind of schedule. flagsOfKind lists the flags that need particular kinds.
var scheduleKinds = []string{"at", "in", "every", "cron"}

var flagsOfKind = []struct {
	kinds []string
	flags []string
}{
	{[]string{"every"}, []string{"anchor"}},
	{[]string{"cron", "at"}, []string{"zone"}},
	{[]string{"cron"}, []string{"gap", "repeat", "exclude-date", "exclude-weekdays", "exclude-cron"}},
	{[]string{"every", "cron"}, []string{"start", "end", "max-runs", "spread", "max-fires-per-day"}},
}

// schedule builds a schedule from the flags, or returns nil if no schedule flag is set. If was is a schedule of the same kind,
// it supplies the values of the flags that are not set.
func schedule(c *cli.Context, was *carillonv1.Schedule) (*carillonv1.Schedule, error) {
	kind := ""
	for _, name := range scheduleKinds {
		if c.IsSet(name) {
			if kind != "" {
				return nil, usage(c, "only one of --at, --in, --every and --cron can be used")
			}
			kind = name
		}
	}
	if c.IsSet("cron-dialect") && kind != "cron" { // stored lines have already been translated
		return nil, usage(c, "--cron-dialect requires --cron")
	}
	if kind == "" {
		kind = kindOf(c, was)
	}
	for _, some := range flagsOfKind {
		for _, name := range some.flags {
			if c.IsSet(name) && !slices.Contains(some.kinds, kind) {
				return nil, usage(c, "--%s requires --%s", name, strings.Join(some.kinds, " or --"))
			}
		}
	}
	s := &carillonv1.Schedule{}
	var err error
	switch kind {
	case "":
		return nil, nil
	case "at":
		at := &carillonv1.Schedule_At{}
		at.At, err = timeFlag(c, "at", c.String("zone"), userinput.ParseAt)
		s.When = at
	case "in":
		delay := &carillonv1.Schedule_Delay{}
		delay.Delay, err = durationFlag(c, "in")
		s.When = delay
	case "every":
		every := &carillonv1.Schedule_Every{}
		every.Every, err = everyFlags(c)
		s.When = every
	case "cron":
		cron := &carillonv1.Schedule_Cron{}
		cron.Cron, err = cronFlags(c, cmp.Or(c.String("zone"), was.GetCron().GetZone()))
		s.When = cron
	}
	if err != nil {
		return nil, err
	}
	if s.Spread, err = durationFlag(c, "spread"); err != nil {
		return nil, err
	}
	s.MaxFiresPerDay, err = numberFlag(c, "max-fires-per-day")
	keep(c, s, was)
	return s, err
}

// kindOf returns the kind of was ("every" or "cron") if a flag that modifies that kind is set, and otherwise "".
func kindOf(c *cli.Context, was *carillonv1.Schedule) string {
	kind := ""
	switch {
	case was.GetEvery() != nil:
		kind = "every"
	case was.GetCron() != nil:
		kind = "cron"
	}
	for _, some := range flagsOfKind {
		if slices.Contains(some.kinds, kind) && slices.ContainsFunc(some.flags, c.IsSet) {
			return kind
		}
	}
	return ""
}

// namesZone reports whether a cron expression begins with its own time zone.
func namesZone(line string) bool {
	translated, err := cron.Translate(line, cron.DialectUnspecified)
	return err == nil && translated.Zone != ""
}

// keep copies into s the fields of was whose flags are not set, provided that both schedules are of the same kind.
func keep(c *cli.Context, s, was *carillonv1.Schedule) {
	unset := func(flag string, fill func()) {
		if !c.IsSet(flag) {
			fill()
		}
	}
	switch e, x := s.GetEvery(), s.GetCron(); {
	case e != nil && was.GetEvery() != nil:
		old := was.GetEvery()
		unset("every", func() { e.Interval = old.Interval })
		unset("start", func() { e.Start = old.Start })
		unset("end", func() { e.End = old.End })
		unset("max-runs", func() { e.MaxRuns = old.MaxRuns })
	case x != nil && was.GetCron() != nil:
		old := was.GetCron()
		unset("cron", func() { x.Lines = old.Lines })
		if !slices.ContainsFunc(x.Lines, namesZone) {
			unset("zone", func() { x.Zone = old.Zone })
		}
		unset("gap", func() { x.Gap = old.Gap })
		unset("repeat", func() { x.Repeat = old.Repeat })
		unset("start", func() { x.Start = old.Start })
		unset("end", func() { x.End = old.End })
		unset("max-runs", func() { x.MaxRuns = old.MaxRuns })
		if old.Exclude != nil {
			if x.Exclude == nil {
				x.Exclude = &carillonv1.Exclusions{}
			}
			unset("exclude-date", func() { x.Exclude.Dates = old.Exclude.Dates })
			unset("exclude-weekdays", func() { x.Exclude.Weekdays = old.Exclude.Weekdays })
			unset("exclude-cron", func() { x.Exclude.Lines = old.Exclude.Lines })
		}
	default:
		return
	}
	unset("spread", func() { s.Spread = was.Spread })
	unset("max-fires-per-day", func() { s.MaxFiresPerDay = was.MaxFiresPerDay })
}

func everyFlags(c *cli.Context) (*carillonv1.Every, error) {
	interval, err := durationFlag(c, "every")
	if err != nil {
		return nil, err
	}
	e := &carillonv1.Every{Interval: interval, MaxRuns: c.Uint64("max-runs")}
	for name, field := range map[string]**timestamppb.Timestamp{"anchor": &e.Anchor, "start": &e.Start, "end": &e.End} {
		if *field, err = instantFlag(c, name); err != nil {
			return nil, err
		}
	}
	return e, nil
}

// cronFlags reads a cron schedule. zone is the time zone of a local --start or --end.
func cronFlags(c *cli.Context, zone string) (*carillonv1.Cron, error) {
	dialect, err := parseEnum(c, "cron-dialect", "CRON_DIALECT_", carillonv1.CronDialect_value)
	if err != nil {
		return nil, err
	}
	gap, err := parseEnum(c, "gap", "GAP_", carillonv1.Gap_value)
	if err != nil {
		return nil, err
	}
	repeat, err := parseEnum(c, "repeat", "REPEAT_", carillonv1.Repeat_value)
	if err != nil {
		return nil, err
	}
	out := &carillonv1.Cron{
		Lines: c.StringSlice("cron"), Zone: c.String("zone"), Gap: carillonv1.Gap(gap), Repeat: carillonv1.Repeat(repeat),
		MaxRuns: c.Uint64("max-runs"), Dialect: carillonv1.CronDialect(dialect),
	}
	if c.IsSet("exclude-date") || c.IsSet("exclude-weekdays") || c.IsSet("exclude-cron") {
		out.Exclude = &carillonv1.Exclusions{
			Dates: c.StringSlice("exclude-date"), Weekdays: c.String("exclude-weekdays"), Lines: c.StringSlice("exclude-cron"),
		}
	}
	if out.Start, err = timeFlag(c, "start", zone, userinput.ParseTime); err != nil {
		return nil, err
	}
	out.End, err = timeFlag(c, "end", zone, userinput.ParseTime)
	return out, err
}

// scheduleText formats a schedule for a table cell.
func scheduleText(s *carillonv1.Schedule) string {
	switch when := s.GetWhen().(type) {
	case *carillonv1.Schedule_At:
		return "at " + instant(when.At)
	case *carillonv1.Schedule_Delay:
		return "in " + length(when.Delay)
	case *carillonv1.Schedule_Every:
		e := when.Every
		return "every " + length(e.GetInterval()) + boundsText(e.GetStart(), e.GetEnd(), e.GetMaxRuns())
	case *carillonv1.Schedule_Cron:
		c := when.Cron
		return strings.TrimSpace("cron "+strings.Join(c.GetLines(), "; ")+" "+c.GetZone()) + boundsText(c.GetStart(), c.GetEnd(), c.GetMaxRuns())
	}
	return "-"
}

func boundsText(start, end *timestamppb.Timestamp, runs uint64) (text string) {
	if start != nil {
		text += " from " + instant(start)
	}
	if end != nil {
		text += " until " + instant(end)
	}
	if runs > 0 {
		text += fmt.Sprintf(", %d times", runs)
	}
	return text
}

// scheduleRows returns rows for the details that scheduleText omits.
func scheduleRows(s *carillonv1.Schedule) (rows [][]string) {
	if c := s.GetCron(); c != nil {
		if c.GetGap() == carillonv1.Gap_GAP_SKIP {
			rows = append(rows, []string{"gap", "skip"})
		}
		if c.GetRepeat() > carillonv1.Repeat_REPEAT_FIRST {
			rows = append(rows, []string{"repeat", enum(c.GetRepeat(), "REPEAT_")})
		}
		var excluded []string
		if weekdays := c.GetExclude().GetWeekdays(); weekdays != "" {
			excluded = append(excluded, weekdays)
		}
		excluded = slices.Concat(excluded, c.GetExclude().GetDates(), c.GetExclude().GetLines())
		const most = 5
		if n := len(excluded) - most; n > 0 {
			excluded = append(excluded[:most], fmt.Sprintf("and %d more", n))
		}
		if len(excluded) > 0 {
			rows = append(rows, []string{"excluded", strings.Join(excluded, "; ")})
		}
	}
	if s.GetSpread().AsDuration() > 0 {
		rows = append(rows, []string{"spread", length(s.GetSpread())})
	}
	if n := s.GetMaxFiresPerDay(); n > 0 {
		rows = append(rows, []string{"max fires a day", fmt.Sprint(n)})
	}
	return rows
}

// nextRows returns rows for the upcoming fire times, in UTC and local time, and the number of fires per day. If times is empty,
// it returns a single row for next.
func nextRows(times []*carillonv1.FireTime, perDay uint32, next *timestamppb.Timestamp) [][]string {
	if len(times) == 0 {
		return [][]string{{"next", instant(next)}}
	}
	var rows [][]string
	for i, at := range times {
		name := "next"
		if i > 0 {
			name = ""
		}
		text := instant(at.GetTime())
		if local := at.GetLocal(); local != text {
			text += "  " + local
		}
		rows = append(rows, []string{name, text})
	}
	return append(rows, []string{"fires a day", fmt.Sprint(perDay)})
}

func (p *program) scheduleCommand() *cli.Command {
	return &cli.Command{
		Name: "schedule", Usage: "Preview schedules and review time zone changes",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "preview", Usage: "Show when a schedule would fire, including daylight saving time and exclusions",
				Description: "Computes fire times with the same code that fires jobs, and creates nothing. With --job, starts from that\n" +
					"job's schedule and applies the other flags as 'carillon jobs update' would.",
				Flags: slices.Concat([]cli.Flag{
					&cli.StringFlag{Name: "job", Usage: "Preview the schedule of the existing job with this `ID`"},
					&cli.StringFlag{Name: "after", Usage: "Show only times after this `TIME` (default: now)"},
					&cli.IntFlag{Name: "n", Aliases: []string{"count"}, Value: 10, Usage: "Show `N` fire times, at most 1000"},
					&cli.StringFlag{Name: "job-id", Usage: "`ID` that a new job would have, which determines its --spread offset"},
				}, scheduleFlags()),
			}, p.previewSchedule),
			p.clientCommand(cli.Command{
				Name: "zone-changes", Usage: "List jobs whose fire times changed after a time zone data update",
				Description: "A job stays in this list until its schedule is changed.",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "all-tenants", Usage: "List the jobs of all tenants"},
					limitFlag(),
				},
			}, p.listZoneChanges),
		},
	}
}

func (p *program) previewSchedule(ctx context.Context, c *call) error {
	if c.Int("n") < 1 {
		return usage(c.Context, "-n must be at least 1")
	}
	req := &carillonv1.PreviewScheduleRequest{JobId: c.String("job-id"), Count: uint32(c.Int("n"))}
	var err error
	if c.IsSet("job") {
		err = scheduleOfJob(ctx, c, req)
	} else {
		req.Schedule, err = schedule(c.Context, nil)
	}
	if err != nil {
		return err
	}
	if req.Schedule == nil {
		return usage(c.Context, "a schedule is required: use --at, --in, --every, --cron or --job")
	}
	if req.After, err = instantFlag(c.Context, "after"); err != nil {
		return err
	}
	res, err := c.client.PreviewSchedule(ctx, req)
	if err != nil {
		return err
	}
	return errors.Join(showPreview(c, res), refusal(c, res))
}

// scheduleOfJob fills req with the schedule of the job given by --job, modified by the other flags.
func scheduleOfJob(ctx context.Context, c *call, req *carillonv1.PreviewScheduleRequest) error {
	if c.IsSet("job-id") {
		return usage(c.Context, "--job and --job-id cannot be used together")
	}
	job, err := c.client.GetJob(ctx, &carillonv1.GetJobRequest{Id: c.String("job"), Tenant: c.tenant})
	if err != nil {
		return err
	}
	req.JobId, req.Runs = job.GetId(), job.GetRuns()
	if req.Schedule, err = schedule(c.Context, job.GetSchedule()); err != nil {
		return err
	}
	if req.Schedule == nil {
		req.Schedule = job.GetSchedule()
	}
	if every := req.Schedule.GetEvery(); every != nil && every.Anchor == nil {
		// Keep the anchor, as an update would.
		every.Anchor = job.GetSchedule().GetEvery().GetAnchor()
	}
	return nil
}

func showPreview(c *call, res *carillonv1.PreviewScheduleResponse) error {
	if c.print.json {
		return c.print.message(res, nil)
	}
	if err := c.print.table(previewTable(res)); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(c.print.w); err != nil {
		return err
	}
	return c.print.table(previewSummary(res))
}

// refusal returns an error if creating a job with the previewed schedule would be rejected.
func refusal(c *call, res *carillonv1.PreviewScheduleResponse) error {
	fault := res.GetTooOften()
	if fault == nil {
		return nil
	}
	field := fault.GetField()
	if flag := flagOf(c.Command, field); flag != "" {
		field = flag
	}
	return &usageError{text: fmt.Sprintf("a job with this schedule would be rejected: %s %s", field, fault.GetDescription())}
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
		row := []string{instant(t.GetTime()), t.GetLocal(), "-", previewText(t)}
		if local, err := time.Parse(time.RFC3339Nano, t.GetLocal()); err == nil {
			row[2] = local.Format("Mon")
		}
		if offset > 0 && t.GetVerdict() == carillonv1.PreviewVerdict_PREVIEW_VERDICT_FIRES {
			row = append(row, instant(timestamppb.New(t.GetTime().AsTime().Add(offset))))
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
		text += fmt.Sprintf(", %d times until %s", n, instant(t.GetLastTime()))
	}
	return text
}

func previewSummary(res *carillonv1.PreviewScheduleResponse) [][]string {
	rows := append([][]string{{"schedule", scheduleText(res.GetSchedule())}}, scheduleRows(res.GetSchedule())...)
	if res.GetOffset() != nil {
		rows = append(rows, []string{"share of the spread", length(res.GetOffset())})
	}
	if res.GetFiresPerDay() > 0 {
		rows = append(rows, []string{"fires a day", fmt.Sprint(res.GetFiresPerDay())}, []string{"fires a year", fmt.Sprint(res.GetFiresPerYear())})
	}
	return append(rows, []string{"zone data", res.GetZoneVersion()})
}

func (p *program) listZoneChanges(ctx context.Context, c *call) error {
	req := &carillonv1.ListZoneChangesRequest{
		Tenant: c.tenant, AllTenants: c.Bool("all-tenants"), PageSize: pageSize(c.Int("limit")),
	}
	header := []string{"JOB", "ZONE", "FROM", "TO", "CHANGED", "WAS", "IS"}
	if req.AllTenants {
		req.Tenant, header = "", append([]string{"TENANT"}, header...)
	}
	more, err := list(c.print, "changes", c.client.ListZoneChanges(ctx, req), c.Int("limit"), header,
		func(z *carillonv1.ZoneChange) []string {
			row := []string{
				z.GetJobId(), z.GetZone(), z.GetFromVersion(), z.GetToVersion(), instant(z.GetChangeTime()),
				instant(z.GetOldNext().GetTime()), instant(z.GetNewNext().GetTime()),
			}
			if req.AllTenants {
				row = append([]string{z.GetTenant()}, row...)
			}
			return row
		})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}
