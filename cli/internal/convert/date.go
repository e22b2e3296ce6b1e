package convert

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

var (
	// dateOnly matches a date without a time of day.
	dateOnly = regexp.MustCompile(`^[\d./-]+$`)
	// numericDate has groups for three numbers, the separator after the first, and what follows the date.
	numericDate = regexp.MustCompile(`^(\d{1,4})([./-])(\d\d?)[./-](\d{1,4})(?:,? +(.*))?$`)
	// twelveHour has groups for the hour, the rest of the time, and the first letter of AM or PM.
	twelveHour = regexp.MustCompile(`^(0?[1-9]|1[0-2])(:\d\d(?::\d\d)?)[\s\pZ]?(?i:([ap])m)$`)
)

// namedDate has groups for a date with the month's English name, and for what follows it.
var namedDate = regexp.MustCompile(`^((?:\d\d?[ -][A-Za-z]{3,9}[ -]|[A-Za-z]{3,9} \d\d?,? )\d{4})(.*)$`)

// withMonthNumber rewrites a date such as 3 Feb 2030 or February 3, 2030 as 2030-02-03. It returns any other text unchanged.
func withMonthNumber(text string) string {
	m := namedDate.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	for _, layout := range []string{"2 Jan 2006", "2-Jan-2006", "Jan 2, 2006", "Jan 2 2006"} {
		if date, err := time.Parse(layout, cron.ShortenNames(m[1])); err == nil {
			return date.Format(time.DateOnly) + m[2]
		}
	}
	return text
}

// parseTime parses a time in one of the forms that all commands accept, or as a spreadsheet writes it. It never guesses the order
// of day and month. parse is the parser of package userinput that reads the normalized text.
func parseTime(text, zone string, parse func(text, zone string) (time.Time, error)) (time.Time, error) {
	m := numericDate.FindStringSubmatch(withMonthNumber(text))
	if m == nil {
		return parse(text, zone)
	}
	number := func(digits string) int {
		n, _ := strconv.Atoi(digits) // the pattern admits only a few digits
		return n
	}
	first, second, third := number(m[1]), number(m[3]), number(m[4])
	var year, month, day int
	switch {
	case len(m[1]) == 4:
		year, month, day = first, second, third
	case len(m[4]) != 4:
		return time.Time{}, fmt.Errorf("%.40q is ambiguous, because its year is not written in full; write it like 2027-01-31 09:00", text)
	case m[2] == "." || first > 12 || first == second: // dates with dots have the day first everywhere
		year, month, day = third, second, first
	case second > 12:
		year, month, day = third, first, second
	default:
		return time.Time{}, fmt.Errorf("%.40q is ambiguous, because either the day or the month may come first; "+
			"write %[2]d-%02[3]d-%02[4]d or %[2]d-%02[4]d-%02[3]d", text, third, first, second)
	}
	clock := m[5]
	if t := twelveHour.FindStringSubmatch(clock); t != nil {
		hour := number(t[1]) % 12
		if strings.EqualFold(t[3], "p") {
			hour += 12
		}
		clock = fmt.Sprintf("%02d%s", hour, t[2])
	}
	return parse(strings.TrimSpace(fmt.Sprintf("%04d-%02d-%02d %s", year, month, day, clock)), zone)
}
