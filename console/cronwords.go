package console

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/cron"
)

// This file describes cron expressions in English, such as "at 02:30 on weekdays".
//
// It works on the canonical form that package cron produces, so it has no opinion of its own on the syntax. An expression that has no short
// and exact description gets none.

// maxListed is the longest list of times or days in a description.
const maxListed = 6

// describeCron returns a description of a cron expression that begins in lower case. ok is false if the expression is invalid, or if
// words would be longer or less exact than the expression itself.
func describeCron(expression string) (text string, ok bool) {
	pattern, err := cron.Parse(expression)
	if err != nil {
		return "", false
	}
	fields := strings.Fields(pattern.String())
	if len(fields) == 5 {
		fields = append([]string{"0"}, fields...)
	}
	times, repeats := describeTimes(expand(fields[0], 0, 59), expand(fields[1], 0, 59), expand(fields[2], 0, 23))
	days, ok := describeDays(fields[3], expand(fields[4], 1, 12), fields[5])
	if times == "" || !ok {
		return "", false
	}
	if days == "" && !repeats {
		days = " every day"
	}
	text = times + days
	if len(fields) == 7 {
		years := expand(fields[6], cron.FirstYear, cron.LastYear)
		if len(years) > maxListed {
			return "", false
		}
		text += " in " + list(years, strconv.Itoa)
	}
	return text, true
}

// expand returns the values of a canonical field, which is a sorted list of *, a, a-b, and these with a step.
func expand(field string, low, high int) (values []int) {
	for item := range strings.SplitSeq(field, ",") {
		body, stepText, hasStep := strings.Cut(item, "/")
		from, to, step := low, high, 1
		if hasStep {
			step, _ = strconv.Atoi(stepText)
		}
		if body != "*" {
			first, last, isRange := strings.Cut(body, "-")
			from, _ = strconv.Atoi(first)
			if isRange {
				to, _ = strconv.Atoi(last)
			} else if !hasStep {
				to = from
			}
		}
		for n := from; n <= to; n += step {
			values = append(values, n)
		}
	}
	return values
}

// stepOf returns the distance between evenly spaced values, or 0.
func stepOf(values []int) int {
	if len(values) < 2 {
		return 0
	}
	step := values[1] - values[0]
	for i, n := range values {
		if n != values[0]+i*step {
			return 0
		}
	}
	return step
}

// evenStep returns n if values are 0, n, 2n and so on, and the step from the last to the next cycle's first is n too. Otherwise it
// returns 0: */7 in the minutes is not "every 7 minutes".
func evenStep(values []int, cycle int) int {
	if step := stepOf(values); values[0] == 0 && step*len(values) == cycle {
		return step
	}
	return 0
}

// describeTimes describes the times of day, or returns "". repeats is true for a description such as "every hour", which needs no
// "every day" after it.
func describeTimes(seconds, minutes, hours []int) (text string, repeats bool) {
	if len(seconds)*len(minutes)*len(hours) <= maxListed {
		return "at " + listTimes(seconds, minutes, hours), false
	}
	if len(seconds) > 1 || seconds[0] != 0 {
		if step := evenStep(seconds, 60); step > 0 && len(minutes) == 60 && len(hours) == 24 {
			return every(step, "second"), true
		}
		return "", false
	}
	span := fmt.Sprintf(" from %02d:%02d to %02d:%02d", hours[0], minutes[0], hours[len(hours)-1], minutes[len(minutes)-1])
	minuteStep, hourStep := evenStep(minutes, 60), stepOf(hours)
	switch {
	case minuteStep > 0 && len(hours) == 24:
		return every(minuteStep, "minute"), true
	case minuteStep > 0 && (hourStep == 1 || len(hours) == 1):
		return every(minuteStep, "minute") + span, true
	case len(hours) == 24 && len(minutes) == 1:
		return fmt.Sprintf("every hour at minute %d", minutes[0]), true
	case len(hours) == 24 && len(minutes) <= maxListed:
		return "every hour at minutes " + list(minutes, strconv.Itoa), true
	case len(minutes) == 1 && hourStep > 0:
		return every(hourStep, "hour") + span, true
	}
	return "", false
}

func listTimes(seconds, minutes, hours []int) string {
	var times []string
	for _, h := range hours {
		for _, m := range minutes {
			for _, s := range seconds {
				clock := fmt.Sprintf("%02d:%02d", h, m)
				if len(seconds) > 1 || s != 0 {
					clock += fmt.Sprintf(":%02d", s)
				}
				times = append(times, clock)
			}
		}
	}
	return join(times)
}

func every(n int, unit string) string {
	if n == 1 {
		return "every " + unit
	}
	return fmt.Sprintf("every %d %ss", n, unit)
}

func list(values []int, name func(int) string) string {
	names := make([]string, len(values))
	for i, n := range values {
		names[i] = name(n)
	}
	return join(names)
}

// join writes a non-empty list as "a, b and c".
func join(items []string) string {
	last := len(items) - 1
	if last == 0 {
		return items[0]
	}
	return strings.Join(items[:last], ", ") + " and " + items[last]
}
