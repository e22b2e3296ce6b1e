package convert

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const minutesPerDay = 24 * 60

// randomDelay is an assignment to RANDOM_DELAY, with the schedules below it.
type randomDelay struct {
	line, maxMinutes int
	schedules        []*carillonv1.Cron
}

// applyDelays moves the schedules below each RANDOM_DELAY by the same number of minutes, which keeps their order and distance. A spread
// would not, because it differs for each job.
func (t *crontab) applyDelays() {
	minutesOf := func(d *randomDelay) int { return t.draw("RANDOM_DELAY", d.maxMinutes) }
	limit := minutesPerDay
	for _, d := range t.delays {
		for _, c := range d.schedules {
			if longest := timetableOf(c).longestDelay(); longest < minutesOf(d) {
				limit = min(limit, longest)
			}
		}
	}
	for _, d := range t.delays {
		if len(d.schedules) == 0 {
			continue
		}
		minutes := min(minutesOf(d), limit)
		if t.note(d.line, "RANDOM_DELAY moves the schedules below it by %d min", minutes); minutes == 0 {
			continue
		}
		for _, c := range d.schedules {
			c.Lines = timetableOf(c).delayed(minutes)
		}
	}
}

// timetable is a cron expression in canonical form, split for moving it.
type timetable struct {
	second, year string
	// fields has the five fields between those.
	fields        []string
	hasExclusions bool
}

func timetableOf(c *carillonv1.Cron) timetable {
	pattern, _ := cron.Parse(c.Lines[0]) // it has been compiled
	fields := strings.Fields(pattern.String())
	if len(fields) == 5 {
		fields = slices.Insert(fields, 0, "0")
	}
	fields = append(fields, "*")
	return timetable{second: fields[0], fields: fields[1:6], year: fields[6], hasExclusions: c.Exclude != nil}
}

// longestDelay returns the number of minutes by which the expression can be moved. Only one that repeats every week can cross midnight:
// no expression means "the day after the 30th".
func (t timetable) longestDelay() int {
	if t.fields[dayAt] == "*" && t.fields[monthAt] == "*" && t.year == "*" && !t.hasExclusions && !strings.ContainsAny(t.fields[weekdayAt], "#L") {
		return minutesPerDay
	}
	return minutesPerDay - 1 - 60*slices.Max(t.values(hourAt)) - slices.Max(t.values(minuteAt))
}

// delayed returns up to four expressions that together fire the given number of minutes later.
func (t timetable) delayed(delay int) (lines []string) {
	type times struct{ hours, weekdays string }
	var order []times
	minutesAt := map[times][]int{}
	for carry, minutes := range t.added(minuteAt, delay%60) {
		if len(minutes) == 0 {
			continue
		}
		hoursOn := t.delayedHours(delay/60 + carry)
		for _, weekdays := range slices.Sorted(maps.Keys(hoursOn)) {
			key := times{listOf(hoursOn[weekdays]), weekdays}
			if minutesAt[key] == nil {
				order = append(order, key)
			}
			minutesAt[key] = append(minutesAt[key], minutes...)
		}
	}
	for _, key := range order {
		hours := key.hours
		if strings.ContainsAny(t.fields[hourAt], "*/") {
			hours += "/24" // adds no hour, but with a step the expression still follows elapsed time when daylight saving time changes
		}
		fields := []string{t.second, listOf(minutesAt[key]), hours, t.fields[dayAt], t.fields[monthAt], key.weekdays, t.year}
		pattern, _ := cron.Parse(strings.Join(fields, " ")) // each field is valid
		lines = append(lines, cron.Readable(pattern.String()))
	}
	return lines
}

// delayedHours adds up to 24 to the hours, and groups them by the day-of-week field that they need.
func (t timetable) delayedHours(delay int) map[string][]int {
	hoursOn := map[string][]int{}
	for days, hours := range t.added(hourAt, delay) {
		if len(hours) == 0 {
			continue
		}
		weekdays := t.fields[weekdayAt]
		if days > 0 && weekdays != "*" {
			next := t.added(weekdayAt, days)
			weekdays = listOf(slices.Concat(next[:]...))
		}
		hoursOn[weekdays] = append(hoursOn[weekdays], hours...)
	}
	return hoursOn
}

// added adds n to the values of a field, and groups the sums by their carry.
func (t timetable) added(at, n int) (byCarry [2][]int) {
	size := timeFields[at].size
	for _, value := range t.values(at) {
		carry := (value + n) / size
		byCarry[carry] = append(byCarry[carry], (value+n)%size)
	}
	return byCarry
}

// values lists the minutes, hours or plain weekdays. In canonical form they have no names, and no range wraps around.
func (t timetable) values(at int) (values []int) {
	for item := range strings.SplitSeq(t.fields[at], ",") {
		body, stepText, hasStep := strings.Cut(item, "/")
		first, last, isRange := strings.Cut(body, "-")
		step, _ := strconv.Atoi(stepText)
		from, _ := strconv.Atoi(first) // 0 for *
		to := from
		if isRange {
			to, _ = strconv.Atoi(last)
		} else if hasStep || body == "*" {
			to = timeFields[at].size - 1
		}
		for n := from; n <= to; n += max(step, 1) {
			values = append(values, n)
		}
	}
	return values
}

func listOf(values []int) string {
	var items []string
	for _, n := range slices.Sorted(slices.Values(values)) {
		items = append(items, strconv.Itoa(n))
	}
	return strings.Join(items, ",")
}
