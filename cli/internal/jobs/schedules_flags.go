package jobs

import (
	"cmp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// scheduleFlags returns the flags that define a job's schedule.
func scheduleFlags() []flags.Flag {
	const when = "schedule:"
	return []flags.Flag{
		flags.Time("at", "Run once at this `TIME` (RFC 3339, a local time with --zone, or an offset such as +90m)").In(when).Sets("schedule.at"),
		flags.String("in", "Run once after this `DURATION`, such as 90s, 1h30m or 7d").Alias("delay").In(when).Sets("schedule.delay"),
		flags.String("every", "Run repeatedly at this `INTERVAL`").In(when).Sets("schedule.every"),
		flags.Time("anchor", "Align the occurrences of --every to this `TIME`").In(when).Sets("schedule.every.anchor"),
		flags.Strings("cron", "Run on this cron `EXPRESSION`, such as '30 2 * * MON-FRI' or @daily; repeatable").In(when).Sets("schedule.cron"),
		flags.String("cron-dialect", "`SYNTAX` of the cron expressions: standard, quartz or eventbridge").In(when).Sets("schedule.cron.dialect"),
		flags.String("zone", "Time `ZONE` of --cron (default: UTC) or of a local time in --at, such as Europe/Berlin").
			In(when).Sets("schedule.cron.zone"),
		flags.String("gap", "`POLICY` for a run in the hour that daylight saving time skips: shift or skip (default: shift)").
			In(when).AllowEmpty().Sets("schedule.cron.gap"),
		flags.String("repeat", "Which `RUN` to keep when daylight saving time repeats an hour: first, last or both (default: first)").
			In(when).AllowEmpty().Sets("schedule.cron.repeat"),
		flags.Strings("exclude-date", "Do not run on this `DATE`, or in a range such as 2026-12-24..2027-01-06; repeatable").
			In(when).Sets("schedule.cron.exclude.dates"),
		flags.String("exclude-weekdays", "Do not run on these `DAYS`, such as SAT,SUN").In(when).AllowEmpty().Sets("schedule.cron.exclude.weekdays"),
		flags.Strings("exclude-cron", "Do not run at times that match this cron `EXPRESSION`; repeatable").In(when).Sets("schedule.cron.exclude.lines"),
		flags.Time("start", "Do not run before this `TIME`").In(when).Sets("schedule.every.start", "schedule.cron.start"),
		flags.Time("end", "Do not run after this `TIME`; a date includes that whole day").
			In(when).Sets("schedule.every.end", "schedule.cron.end"),
		flags.Uint64("max-runs", "Stop after `N` occurrences").
			DefaultText("no limit").In(when).Sets("schedule.every.max_runs", "schedule.cron.max_runs"),
		flags.String("spread", "Jitter: delay every run by a fixed offset of up to this `DURATION`, derived from the job ID").
			In(when).Sets("schedule.spread"),
		flags.Int64("max-fires-per-day", "Reject the schedule if it fires more than `N` times a day").
			DefaultText("no limit").In(when).Sets("schedule.max_fires_per_day"),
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

// readSchedule builds a schedule from the flags, or returns nil if no schedule flag is set. If was is a recurring schedule,
// it supplies the values of the flags that are not set.
func readSchedule(c *cli.Context, was *carillonv1.Schedule) (*carillonv1.Schedule, error) {
	kind := ""
	for _, name := range scheduleKinds {
		if c.IsSet(name) {
			if kind != "" {
				return nil, exit.Usagef(c, "only one of --at, --in, --every and --cron can be used")
			}
			kind = name
		}
	}
	if c.IsSet("cron-dialect") && kind != "cron" { // stored lines have already been translated
		return nil, exit.Usagef(c, "--cron-dialect requires --cron")
	}
	if kind == "" {
		kind = kindOf(c, was)
	}
	for _, some := range flagsOfKind {
		for _, name := range some.flags {
			if c.IsSet(name) && !slices.Contains(some.kinds, kind) {
				return nil, exit.Usagef(c, "--%s requires --%s", name, strings.Join(some.kinds, " or --"))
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
		at.At, err = flags.ReadLocalTime(c, "at", c.String("zone"), userinput.ParseAt)
		s.When = at
	case "in":
		delay := &carillonv1.Schedule_Delay{}
		delay.Delay, err = flags.ReadDuration(c, "in")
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
	if s.Spread, err = flags.ReadDuration(c, "spread"); err != nil {
		return nil, err
	}
	s.MaxFiresPerDay, err = flags.ReadUint32(c, "max-fires-per-day")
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

// keep copies into s the fields of was whose flags are not set, as far as the kinds of both schedules have them.
func keep(c *cli.Context, s, was *carillonv1.Schedule) {
	unset := func(flag string, fill func()) {
		if !c.IsSet(flag) {
			fill()
		}
	}
	keepBounds := func(start, end **timestamppb.Timestamp, maxRuns *uint64) {
		e, x := was.GetEvery(), was.GetCron()
		unset("start", func() { *start = cmp.Or(e.GetStart(), x.GetStart()) })
		unset("end", func() { *end = cmp.Or(e.GetEnd(), x.GetEnd()) })
		unset("max-runs", func() { *maxRuns = cmp.Or(e.GetMaxRuns(), x.GetMaxRuns()) })
	}
	switch e, x := s.GetEvery(), s.GetCron(); {
	case e != nil:
		keepBounds(&e.Start, &e.End, &e.MaxRuns)
		unset("every", func() { e.Interval = was.GetEvery().GetInterval() })
		unset("anchor", func() { e.Anchor = was.GetEvery().GetAnchor() })
	case x != nil:
		keepBounds(&x.Start, &x.End, &x.MaxRuns)
		old := cmp.Or(was.GetCron(), &carillonv1.Cron{})
		unset("cron", func() { x.Lines = old.Lines })
		if !slices.ContainsFunc(x.Lines, cron.NamesZone) {
			unset("zone", func() { x.Zone = old.Zone })
		}
		unset("gap", func() { x.Gap = old.Gap })
		unset("repeat", func() { x.Repeat = old.Repeat })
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
	unset("spread", func() { s.Spread = was.GetSpread() })
	unset("max-fires-per-day", func() { s.MaxFiresPerDay = was.GetMaxFiresPerDay() })
}

func everyFlags(c *cli.Context) (*carillonv1.Every, error) {
	interval, err := flags.ReadDuration(c, "every")
	if err != nil {
		return nil, err
	}
	e := &carillonv1.Every{Interval: interval, MaxRuns: c.Uint64("max-runs")}
	if e.Anchor, err = flags.ReadTime(c, "anchor"); err != nil {
		return nil, err
	}
	if e.Start, err = flags.ReadTime(c, "start"); err != nil {
		return nil, err
	}
	e.End, err = flags.ReadEnd(c, "end")
	return e, err
}

// cronFlags reads a cron schedule. zone is the time zone of a local --start or --end.
func cronFlags(c *cli.Context, zone string) (*carillonv1.Cron, error) {
	dialect, err := flags.ReadEnum[carillonv1.CronDialect](c, "cron-dialect")
	if err != nil {
		return nil, err
	}
	gap, err := flags.ReadEnum[carillonv1.Gap](c, "gap")
	if err != nil {
		return nil, err
	}
	repeat, err := flags.ReadEnum[carillonv1.Repeat](c, "repeat")
	if err != nil {
		return nil, err
	}
	out := &carillonv1.Cron{
		Lines: c.StringSlice("cron"), Zone: c.String("zone"), Gap: gap, Repeat: repeat,
		MaxRuns: c.Uint64("max-runs"), Dialect: dialect,
	}
	if c.IsSet("exclude-date") || c.IsSet("exclude-weekdays") || c.IsSet("exclude-cron") {
		out.Exclude = &carillonv1.Exclusions{
			Dates: c.StringSlice("exclude-date"), Weekdays: c.String("exclude-weekdays"), Lines: c.StringSlice("exclude-cron"),
		}
	}
	if out.Start, err = flags.ReadLocalTime(c, "start", zone, userinput.ParseTime); err != nil {
		return nil, err
	}
	out.End, err = flags.ReadLocalTime(c, "end", zone, userinput.ParseEnd)
	return out, err
}
