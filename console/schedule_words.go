package console

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// describeSchedule returns a schedule in words, such as "At 02:30 on weekdays, Europe/Berlin", including its exclusions and bounds.
// A cron expression without an exact description appears as it is. The schedule must come from the API, which has translated other
// dialects. Times are in the schedule's time zone, or else in UTC.
func describeSchedule(s *carillonv1.Schedule) string {
	var text string
	switch when := s.GetWhen().(type) {
	case *carillonv1.Schedule_At:
		text = "once, at " + scheduleInstant(when.At, "UTC") + " UTC"
	case *carillonv1.Schedule_Delay:
		text = "once, after " + spellDuration(when.Delay.AsDuration())
	case *carillonv1.Schedule_Every:
		interval := spellDuration(when.Every.GetInterval().AsDuration())
		if strings.Count(interval, " ") == 1 {
			interval = strings.TrimPrefix(interval, "1 ")
		}
		text = "every " + interval + describeBounds(when.Every, "UTC", " UTC")
	case *carillonv1.Schedule_Cron:
		zone := cmp.Or(when.Cron.GetZone(), "UTC")
		text = describeCronLines(when.Cron.GetLines()) + ", " + zone + describeExclusions(when.Cron.GetExclude()) +
			describeBounds(when.Cron, zone, "")
	default:
		text = "once"
	}
	if spread := s.GetSpread().AsDuration(); spread > 0 {
		text += ", with up to " + spellDuration(spread) + " of jitter"
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

func describeCronLines(lines []string) string {
	described := make([]string, len(lines))
	for i, line := range lines {
		words, _ := describeCron(line)
		described[i] = cmp.Or(words, "cron “"+line+"”")
	}
	return strings.Join(described, "; ")
}

func describeExclusions(e *carillonv1.Exclusions) string {
	const maxDates = 3
	var parts []string
	if e.GetWeekdays() != "" {
		parts = append(parts, e.GetWeekdays())
	}
	if dates := e.GetDates(); len(dates) > maxDates {
		parts = append(parts, fmt.Sprintf("%d dates or date ranges", len(dates)))
	} else {
		for _, date := range dates {
			parts = append(parts, strings.Replace(date, "..", " to ", 1))
		}
	}
	for _, line := range e.GetLines() {
		parts = append(parts, "cron “"+line+"”")
	}
	if len(parts) == 0 {
		return ""
	}
	return ", except " + strings.Join(parts, " and ")
}

// scheduleBounds is what interval and cron schedules have in common.
type scheduleBounds interface {
	GetStart() *timestamppb.Timestamp
	GetEnd() *timestamppb.Timestamp
	GetMaxRuns() uint64
}

func describeBounds(b scheduleBounds, zone, suffix string) (text string) {
	if b.GetStart() != nil {
		text += ", starting " + scheduleInstant(b.GetStart(), zone) + suffix
	}
	if b.GetEnd() != nil {
		text += ", until " + scheduleInstant(b.GetEnd(), zone) + suffix
	}
	switch n := b.GetMaxRuns(); {
	case n == 1:
		text += ", at most once"
	case n > 1:
		text += fmt.Sprintf(", at most %d times", n)
	}
	return text
}

// scheduleInstant formats a time in a named zone, with seconds unless they are 0.
func scheduleInstant(t *timestamppb.Timestamp, zoneName string) string {
	zone, err := cron.LoadZone(zoneName)
	if err != nil {
		return t.AsTime().Format(time.RFC3339)
	}
	_, offset := zone.Local(t.AsTime())
	return strings.TrimSuffix(t.AsTime().In(time.FixedZone("", offset)).Format(time.DateTime), ":00")
}

// spellDuration writes a duration exactly, to the millisecond, such as "1 hour 30 minutes".
func spellDuration(d time.Duration) string {
	var parts []string
	for _, unit := range []struct {
		name   string
		length time.Duration
	}{{"day", 24 * time.Hour}, {"hour", time.Hour}, {"minute", time.Minute}, {"second", time.Second}, {"millisecond", time.Millisecond}} {
		switch n := d / unit.length; {
		case n == 1:
			parts = append(parts, "1 "+unit.name)
		case n > 1:
			parts = append(parts, fmt.Sprintf("%d %ss", n, unit.name))
		}
		d %= unit.length
	}
	return cmp.Or(strings.Join(parts, " "), "0 seconds")
}
