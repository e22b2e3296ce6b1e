package jobs

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// scheduleText formats a schedule for a table cell.
func scheduleText(s *carillonv1.Schedule) string {
	switch when := s.GetWhen().(type) {
	case *carillonv1.Schedule_At:
		return "at " + cell.Time(when.At)
	case *carillonv1.Schedule_Delay:
		return "in " + cell.Duration(when.Delay)
	case *carillonv1.Schedule_Every:
		e := when.Every
		return "every " + cell.Duration(e.GetInterval()) + boundsText(e.GetStart(), e.GetEnd(), e.GetMaxRuns())
	case *carillonv1.Schedule_Cron:
		c := when.Cron
		return strings.TrimSpace("cron "+strings.Join(c.GetLines(), "; ")+" "+c.GetZone()) + boundsText(c.GetStart(), c.GetEnd(), c.GetMaxRuns())
	}
	return "-"
}

func boundsText(start, end *timestamppb.Timestamp, runs uint64) (text string) {
	if start != nil {
		text += " from " + cell.Time(start)
	}
	if end != nil {
		text += " until " + cell.Time(end)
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
			rows = append(rows, []string{"repeat", statename.Of(c.GetRepeat())})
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
		rows = append(rows, []string{"spread", cell.Duration(s.GetSpread())})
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
		return [][]string{{"next", cell.Time(next)}}
	}
	var rows [][]string
	for i, at := range times {
		name := "next"
		if i > 0 {
			name = ""
		}
		text := cell.Time(at.GetTime())
		if local := at.GetLocal(); local != text {
			text += "  " + local
		}
		rows = append(rows, []string{name, text})
	}
	return append(rows, []string{"fires a day", fmt.Sprint(perDay)})
}
