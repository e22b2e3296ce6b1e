package cron

import "time"

const (
	// FirstYear and LastYear are the range of local years in which patterns are
	// evaluated. LastYear leaves a wide margin beyond the latest time that the API
	// accepts.
	FirstYear = 1970
	LastYear  = 2199

	daySeconds = 24 * 60 * 60
)

// Civil is a local date and time without a time zone, in seconds since 1970-01-01
// 00:00:00. It is not an instant: because of daylight saving time, a zone maps it to
// zero, one or two instants.
type Civil int64

// CivilOf returns the civil time with the given parts. Values out of range carry over,
// as in time.Date.
func CivilOf(year int, month time.Month, day, hour, minute, second int) Civil {
	return Civil(time.Date(year, month, day, hour, minute, second, 0, time.UTC).Unix())
}

// Clock returns the hour, minute and second of c.
func (c Civil) Clock() (hour, minute, second int) { return c.wall().Clock() }

// Weekday returns the day of the week.
func (c Civil) Weekday() time.Weekday { return c.wall().Weekday() }

// String formats c like "2006-01-02 15:04:05".
func (c Civil) String() string { return c.wall().Format(time.DateTime) }

// wall returns c as a time in UTC, which has no clock changes.
func (c Civil) wall() time.Time { return time.Unix(int64(c), 0).UTC() }

// split returns the number of days since 1970-01-01 and the second within that day.
func (c Civil) split() (day, second int) {
	day, second = int(c/daySeconds), int(c%daySeconds)
	if second < 0 {
		return day - 1, second + daySeconds
	}
	return day, second
}

// A month's shape is its length and the weekday of its first day. There are 28 shapes,
// and the days that a pattern matches in a month depend only on its shape.
const shapes = 4 * 7

func shapeOf(length, firstWeekday int) uint8 { return uint8((length-28)*7 + firstWeekday) }

type month struct {
	// first is the day number of its first day.
	first int32
	shape uint8
}

// tableYear is the year of months[0]. It is one before FirstYear because, at Unix time
// 0, zones west of Greenwich are still in 1969.
const tableYear = FirstYear - 1

// months lists every month from tableYear to LastYear, plus one more.
var months = tabulateMonths()

func tabulateMonths() []month {
	table := make([]month, 12*(LastYear-tableYear+1)+1)
	for i := range table {
		first := CivilOf(tableYear, time.Month(i+1), 1, 0, 0, 0)
		next := CivilOf(tableYear, time.Month(i+2), 1, 0, 0, 0)
		day, _ := first.split()
		table[i] = month{int32(day), shapeOf(int((next-first)/daySeconds), int(first.Weekday()))}
	}
	return table
}

// monthOf returns the index in months of a day's month. Days outside the table map to
// its first or last month.
func monthOf(day int) int {
	// 4800 months have 146097 days in the Gregorian calendar; the guess is off by one at most.
	i := min(max((day-int(months[0].first))*4800/146097, 0), len(months)-1)
	for i > 0 && int(months[i].first) > day {
		i--
	}
	for i+1 < len(months) && int(months[i+1].first) <= day {
		i++
	}
	return i
}
