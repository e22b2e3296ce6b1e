package convert

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var (
	yearField    = regexp.MustCompile(`^(\*|\d{4})[\d,/-]*$`)
	weekdayField = regexp.MustCompile(`^(?i)([\d*?]|SUN|MON|TUE|WED|THU|FRI|SAT)([\d*,/#L-]|SUN|MON|TUE|WED|THU|FRI|SAT)*$`)
)

// cutWord splits text after its first word.
func cutWord(text string) (word, rest string) {
	end := strings.IndexAny(text, " \t")
	if end < 0 {
		return text, ""
	}
	return text[:end], strings.TrimLeft(text[end:], " \t")
}

// cutSchedule splits an entry after its schedule: a macro, or five time fields and up to two more words that look like time fields.
func cutSchedule(text string) (fields []string, rest string) {
	least, most := 5, 7
	switch first, _ := cutWord(text); {
	case strings.EqualFold(first, "@every"):
		least, most = 2, 2
	case first[0] == '@':
		least, most = 1, 1
	}
	for rest = text; rest != "" && len(fields) < most; {
		word, after := cutWord(rest)
		if len(fields) >= least && !isTimeField(word) {
			break
		}
		fields, rest = append(fields, word), after
	}
	return fields, rest
}

// isTimeField reports whether a word after the fifth could be a day of the week or a year.
func isTimeField(word string) bool {
	return word == "L" || len(word) <= cron.MaxTextBytes && weekdayField.MatchString(cron.ShortenNames(word))
}

// inOurOrder returns time fields with the seconds first and the year last, unless the dialect has its own order. Seven fields mean the
// same in every cron that has them. Of six, the extra one is the year in supercronic and the second elsewhere.
func inOurOrder(fields []string, dialect cron.Dialect) ([]string, error) {
	if len(fields) < 6 || dialect >= cron.DialectQuartz {
		return fields, nil
	}
	if dialect == cron.DialectUnspecified && slices.Contains(fields, "?") {
		return nil, errors.New("it has more than five time fields and a ?, as in Quartz and EventBridge, where Sunday is 1; " +
			"use --dialect quartz or --dialect eventbridge, or --dialect standard if Sunday is 0")
	}
	isValid := func(fields []string) bool {
		_, err := cron.Parse(cron.ShortenNames(strings.Join(fields, " ")))
		return err == nil
	}
	switch withYear := append([]string{"0"}, fields...); {
	case len(fields) == 7:
		return fields, nil
	case yearField.MatchString(fields[5]) && !isValid(fields) && isValid(withYear):
		return withYear, nil
	case dialect == cron.DialectUnspecified:
		return nil, errors.New("it has six time fields; if the first is the second, use --dialect standard, " +
			"and if the last is the year, put 0 for the second before them")
	}
	return fields, nil
}

// scheduleOf converts the time fields of an entry.
func (t *crontab) scheduleOf(line int, fields []string) (*carillonv1.Schedule, error) {
	fields, err := inOurOrder(fields, t.Dialect)
	if err != nil {
		return nil, err
	}
	var excluded string
	switch {
	case len(fields) == 5 && t.Dialect == cron.DialectUnspecified:
		if fields, excluded = fromVixieDays(fields); excluded != "" {
			t.note(line, "in cron a day must match both day fields if one begins with *, so the other weekdays become an exclusion; "+
				"use --dialect standard if either field is enough")
		}
	case len(fields) > 5 && t.Dialect == cron.DialectQuartz && !slices.Contains(fields, "?") && strings.ContainsAny(fields[5], "1234567"):
		t.note(line, "the day of the week is read as in Quartz, where Sunday is 1, but the entry lacks the ? that Quartz requires; "+
			"if Sunday is 0, as in supercronic and Spring, use --dialect standard")
	}
	s, err := t.schedule(line, strings.Join(fields, " "), t.Dialect, t.zone)
	if err != nil || excluded == "" {
		return s, err
	}
	c := s.GetCron()
	c.Exclude = &carillonv1.Exclusions{Weekdays: excluded}
	if _, err := cron.Compile(cron.Spec{Lines: c.Lines, Zone: c.Zone, Exclude: cron.Exclusions{Weekdays: excluded}}); err != nil {
		return nil, errors.Unwrap(err)
	}
	return s, nil
}

// isNeverDue reports whether the result of scheduleOf is well formed, but matches no future date.
func (t *crontab) isNeverDue(s *carillonv1.Schedule, err error) bool {
	if err != nil {
		return strings.Contains(err.Error(), "it never fires: ") // package cron has no error value for this
	}
	if s.GetCron() == nil || t.Now.IsZero() {
		return false
	}
	compiled, _ := cron.Compile(cron.Spec{Lines: s.GetCron().Lines, Zone: s.GetCron().Zone}) // it has been compiled
	_, isDue := compiled.Next(t.Now)
	return !isDue
}

// shortestGap returns a lower bound on the time between two occurrences of a valid schedule. For a cron expression it is at most an hour.
func shortestGap(s *carillonv1.Schedule) time.Duration {
	if every := s.GetEvery(); every != nil {
		return every.Interval.AsDuration()
	}
	pattern, _ := cron.Parse(s.GetCron().Lines[0]) // it has been compiled
	fields := strings.Fields(pattern.String())
	if len(fields) == 5 {
		fields = append([]string{"0"}, fields...)
	}
	if gap := gapWithin(time.Minute, fields[0]+" * * * * *"); gap < time.Minute {
		return gap
	}
	return gapWithin(time.Hour, fields[1]+" * * * *")
}

// gapWithin returns the shortest time between the occurrences of a valid expression that repeats with the given period.
func gapWithin(period time.Duration, expression string) time.Duration {
	compiled, _ := cron.Compile(cron.Spec{Lines: []string{expression}, Zone: "UTC"})
	first, _ := compiled.Next(time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC))
	gap, previous := period, first.At
	for o := range compiled.All(first.At) {
		if gap, previous = min(gap, o.At.Sub(previous)), o.At; o.At.Sub(first.At) >= period {
			break
		}
	}
	return gap
}

// fromVixieDays rewrites five time fields so that they match the same days in Carillon as in Vixie cron, and returns the
// weekdays to exclude. Vixie cron requires both day fields to match if one of them begins with *, and otherwise either.
func fromVixieDays(fields []string) (rewritten []string, excluded string) {
	days, weekdays := fields[dayAt], cron.ShortenNames(fields[weekdayAt])
	if _, err := cron.Parse(cron.ShortenNames(strings.Join(fields, " "))); err != nil || days == "*" || weekdays == "*" || days == "?" || weekdays == "?" {
		return fields, ""
	}
	rewritten = slices.Clone(fields)
	if days[0] != '*' && weekdays[0] != '*' {
		if isEveryValue(days) || isEveryValue(weekdays) {
			rewritten[dayAt], rewritten[weekdayAt] = "*", "*"
		}
		return rewritten, ""
	}
	if isEveryValue(days) || strings.ContainsAny(weekdays, "#Ll") { // Vixie cron has neither # nor L
		return fields, ""
	}
	rewritten[weekdayAt] = "*"
	return rewritten, otherWeekdays(weekdays)
}

// isEveryValue reports whether a field has an item that Carillon reads as unrestricted.
func isEveryValue(field string) bool {
	return slices.ContainsFunc(strings.Split(field, ","), func(item string) bool { return item == "*" || item == "*/1" })
}

// otherWeekdays lists the days that a valid day-of-week field does not match.
func otherWeekdays(field string) string {
	var others []string
	for weekday := time.Sunday; weekday <= time.Saturday; weekday++ {
		name := strings.ToUpper(weekday.String()[:3])
		// A schedule on this day still fires despite the exclusion only if the field does not match the day.
		if _, err := cron.Compile(cron.Spec{Lines: []string{"0 0 0 * * " + name + " 2000"}, Zone: "UTC", Exclude: cron.Exclusions{Weekdays: field}}); err == nil {
			others = append(others, name)
		}
	}
	return strings.Join(others, ",")
}
