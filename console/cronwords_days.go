package console

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// describeDays describes the day-of-month, month and day-of-week fields. The text begins with a space, or is empty for every day.
func describeDays(dayField string, months []int, weekdayField string) (text string, ok bool) {
	inMonths, ofMonths := "", " of every month"
	if len(months) < 12 {
		names := wordSeries(months, func(n int) string { return time.Month(n).String() })
		inMonths, ofMonths = " in "+names, " of "+names
	}
	switch {
	case dayField == "*" && weekdayField == "*":
		if inMonths != "" {
			inMonths = " every day" + inMonths
		}
		return inMonths, true
	case weekdayField == "*":
		days := describeDaysOfMonth(dayField)
		return " on " + days + ofMonths, days != ""
	case strings.ContainsAny(weekdayField, "#L"):
		days := describeNthWeekdays(weekdayField)
		return " on " + days + ofMonths, days != "" && dayField == "*"
	case dayField == "*":
		return " on " + describeWeekdays(expand(weekdayField, 0, 6)) + inMonths, true
	}
	// A day matches if it satisfies either field.
	days := describeDaysOfMonth(dayField)
	return " on " + days + ofMonths + " and also on " + describeWeekdays(expand(weekdayField, 0, 6)) + inMonths, days != ""
}

// wordSeries writes three or more consecutive values as a range, and other values as a list.
func wordSeries(values []int, name func(int) string) string {
	if len(values) > 2 && stepOf(values) == 1 {
		return name(values[0]) + " to " + name(values[len(values)-1])
	}
	return list(values, name)
}

func describeWeekdays(days []int) string {
	switch {
	case slices.Equal(days, []int{1, 2, 3, 4, 5}):
		return "weekdays"
	case days[0] == 0: // weeks begin on Monday
		days = append(days[1:], 7)
	}
	return wordSeries(days, func(n int) string { return time.Weekday(n%7).String() + "s" })
}

// describeNthWeekdays describes a list of d#n and dL, or returns "" if the field has other items.
func describeNthWeekdays(field string) string {
	var days []string
	for item := range strings.SplitSeq(field, ",") {
		name := time.Weekday(item[0] - '0').String()
		switch {
		case strings.HasSuffix(item, "L"):
			days = append(days, "the last "+name)
		case strings.Contains(item, "#"):
			days = append(days, "the "+[]string{"first", "second", "third", "fourth", "fifth"}[item[2]-'1']+" "+name)
		default:
			return ""
		}
	}
	if len(days) > maxListed {
		return ""
	}
	return join(days)
}

// describeDaysOfMonth describes a day-of-month field, or returns "".
func describeDaysOfMonth(field string) string {
	var days []string
	for item := range strings.SplitSeq(field, ",") {
		nearest, isNearest := strings.CutSuffix(item, "W")
		switch {
		case item == "L":
			days = append(days, "the last day")
		case item == "LW":
			days = append(days, "the last weekday")
		case item[0] == 'L':
			return ""
		case isNearest:
			n, _ := strconv.Atoi(nearest)
			days = append(days, "the weekday nearest to "+ordinal(n))
		case strings.Contains(item, "/"):
			for _, n := range expand(item, 1, 31) {
				days = append(days, ordinal(n))
			}
		default:
			days = append(days, wordSeries(expand(item, 1, 31), ordinal))
		}
	}
	if len(days) > maxListed {
		return ""
	}
	return join(days)
}

func ordinal(n int) string {
	suffix := "th"
	if last := n % 10; last >= 1 && last <= 3 && n/10 != 1 {
		suffix = []string{"st", "nd", "rd"}[last-1]
	}
	return "the " + strconv.Itoa(n) + suffix
}
