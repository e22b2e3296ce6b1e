package timetable

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/cron/schedule"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// These are the codes of the warnings about cron expressions.
const (
	warnCronDialect    = "cron_dialect"
	warnCronExclusions = "cron_exclusion_dialect"
	warnIntervalZone   = "interval_ignores_zone"
)

// cronLines is what the expressions of a cron schedule mean in Carillon's syntax.
type cronLines struct {
	lines []string
	zone  string
	// interval replaces lines if the only expression is @every or rate().
	interval time.Duration
}

// translateLines translates a schedule's expressions from its dialect. It does not modify c.
func translateLines(v *validate.Violations, c *carillonv1.Cron) cronLines {
	out := cronLines{lines: c.Lines, zone: cmp.Or(c.Zone, "UTC")}
	if len(c.Lines) > cron.MaxLines {
		return out // compiling rejects it
	}
	for i, text := range c.Lines {
		t, err := cron.Translate(text, cron.Dialect(c.Dialect))
		switch zone := cmp.Or(t.Zone, c.Zone, "UTC"); {
		case err != nil:
			v.Add(linePath(i), "is invalid: %v", err)
		case t.Interval != 0 && len(c.Lines) > 1:
			v.Add(linePath(i), "is an interval, which cannot be combined with other expressions; make it a job of its own")
		case c.Zone != "" && zone != c.Zone:
			v.Add(linePath(i), "names the time zone %.64q, but the schedule's zone is %.64q; set both to the same zone", zone, c.Zone)
		case i > 0 && zone != out.zone:
			v.Add(linePath(i), "is in the time zone %.64q, but an earlier expression is in %.64q; a schedule has one zone", zone, out.zone)
		default:
			out.zone, out.interval = zone, t.Interval
		}
		if t.Ambiguity != "" {
			v.AddIfNew(linePath(i), "is ambiguous: %s", t.Ambiguity)
		}
		if t.Warning != "" {
			v.Warn(warnCronDialect, "%s", t.Warning)
		}
		out.lines = convert.WithElement(out.lines, i, t.Line)
	}
	return out
}

func linePath(i int) string { return fmt.Sprintf("%slines[%d]", pathCron, i) }

// translateExclusions shortens the names of days and months in a schedule's exclusions. Exclusions are always in Carillon's
// syntax, so it refuses those that would mean something else in the dialect of the lines.
func translateExclusions(v *validate.Violations, out *storagev1.Cron, dialect carillonv1.CronDialect) {
	if len(out.ExcludeLines) > cron.MaxExcludedLines || len(out.ExcludeWeekdays) > cron.MaxTextBytes {
		return // compiling rejects it
	}
	const remedy = "is ambiguous: exclusions are read in Carillon's syntax whatever the dialect is, so 0 and 7 are Sunday and 1 is Monday " +
		"in %.80q; write the days by name"
	if out.ExcludeWeekdays != "" {
		out.ExcludeWeekdays = cron.ShortenNames(out.ExcludeWeekdays)
		t, _ := cron.Translate("0 0 0 ? * "+out.ExcludeWeekdays, cron.DialectUnspecified) // compiling reports errors
		if dialect >= carillonv1.CronDialect_CRON_DIALECT_QUARTZ && t.Ambiguity != "" {
			v.AddIfNew(pathCron+"exclude.weekdays", remedy, out.ExcludeWeekdays)
		}
	}
	for i, line := range out.ExcludeLines {
		if len(line) > cron.MaxTextBytes {
			continue
		}
		out.ExcludeLines = convert.WithElement(out.ExcludeLines, i, cron.ShortenNames(line))
		path := fmt.Sprintf("%sexclude.lines[%d]", pathCron, i)
		switch t, _ := cron.Translate(line, cron.DialectUnspecified); {
		case dialect == carillonv1.CronDialect_CRON_DIALECT_STANDARD:
		case t.Ambiguity != "" && strings.Contains(line, "?"):
			v.AddIfNew(path, remedy, line)
		case t.Ambiguity != "":
			v.AddIfNew(path, "is ambiguous: %s", t.Ambiguity)
		case t.Warning != "":
			v.Warn(warnCronExclusions, "in the exclusions, %s", t.Warning)
		}
	}
}

// intervalOfCron translates a cron schedule whose expression is @every or rate().
func intervalOfCron(v *validate.Violations, cal *schedule.Calendar, c *carillonv1.Cron, t cronLines, nowMS int64) *storagev1.Every {
	if x := c.Exclude; len(x.GetDates()) > 0 || x.GetWeekdays() != "" || len(x.GetLines()) > 0 {
		v.Add(pathCron+"exclude", "cannot be combined with an interval; write a cron expression such as */5 * * * * instead")
	}
	if _, err := cal.ZoneData().Load(t.zone); err != nil {
		v.Add(pathCron+"zone", "is invalid: %v", err)
	}
	if t.zone != "UTC" || parseGap(c.Gap) != 0 || parseRepeat(c.Repeat) != 0 {
		v.Warn(warnIntervalZone, "%.80q is a fixed interval, so the time zone and the rules for daylight saving time have no effect; "+
			"to run at local times, write a cron expression", c.Lines[0])
	}
	faults := len(v.List)
	every := parseEvery(v, &carillonv1.Every{Interval: durationpb.New(t.interval), Start: c.Start, End: c.End, MaxRuns: c.MaxRuns}, nowMS)
	for _, violation := range v.List[faults:] {
		violation.Field = everyToCron.Replace(violation.Field)
	}
	return every
}

// everyToCron maps the fields of an interval schedule to those of the cron schedule that it was translated from.
var everyToCron = strings.NewReplacer("every.interval", "cron.lines[0]", "every.", "cron.")
