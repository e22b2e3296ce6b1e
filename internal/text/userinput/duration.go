package userinput

import (
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
)

var durationUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond, "ms": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": day, "day": day, "days": day,
	"w": week, "week": week, "weeks": week,
}

var calendarUnits = []string{"mo", "mon", "month", "months", "y", "yr", "yrs", "year", "years"}

var (
	// durationTerm matches a number and its unit, which may be missing.
	durationTerm = regexp.MustCompile(`^(\d+\.?\d*|\.\d+) *(\pL*) *`)
	// isoDuration has a group for each element of isoUnits.
	isoDuration = regexp.MustCompile(`(?i)^P(?:([\d.]+)Y)?(?:([\d.]+)M)?(?:([\d.]+)W)?(?:([\d.]+)D)?(?:T(?:([\d.]+)H)?(?:([\d.]+)M)?(?:([\d.]+)S)?)?$`)
	isoUnits    = []string{"y", "mo", "w", "d", "h", "m", "s"}
)

// maxValueBytes is longer than any duration, time or enum name. It bounds the work on a value that cannot be one.
const maxValueBytes = 200

// ParseDuration parses a duration such as 90s, 1h30m, 1d12h, 1w, "5 minutes" or PT5M, with an optional sign. A day is 24 hours.
// Months, years and numbers other than 0 without a unit are errors.
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(strings.TrimSpace(text), "-")
	if !negative {
		rest = strings.TrimPrefix(rest, "+")
	}
	if len(rest) > maxValueBytes {
		return 0, notDuration(text)
	}
	if rest = fromISO(rest); rest == "" {
		return 0, notDuration(text)
	}
	var total time.Duration
	for rest != "" {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil {
			return 0, notDuration(text)
		}
		rest = rest[len(term[0]):]
		if term[2] == "" && rest != "" {
			return 0, notDuration(text)
		}
		unit, err := durationUnit(text, term[1], term[2])
		if err != nil {
			return 0, err
		}
		length, ok := multiply(term[1], unit)
		if total += length; !ok || total < 0 {
			return 0, valueError(text, "is longer than 292 years, the longest duration")
		}
	}
	if negative {
		total = -total
	}
	return total, nil
}

func notDuration(text string) error {
	return valueError(text, "is not a duration such as 90s, 1h30m or 7d")
}

// fromISO rewrites an ISO 8601 duration with ordinary units. It returns any other text unchanged.
func fromISO(text string) string {
	numbers := isoDuration.FindStringSubmatch(text)
	if numbers == nil {
		return text
	}
	var terms strings.Builder
	for i, number := range numbers[1:] {
		if number != "" && (i > 1 || number != "0") { // some libraries write P0Y0M1D
			terms.WriteString(number + isoUnits[i])
		}
	}
	return terms.String()
}

// durationUnit returns the length of the unit that follows number in text.
func durationUnit(text, number, name string) (time.Duration, error) {
	lower := strings.ToLower(name)
	switch unit, known := durationUnits[lower]; {
	case name == "":
		return 0, valueError(text, "has no unit; write %[1]ss for seconds, %[1]sm for minutes or %[1]sh for hours", number)
	case name == "M":
		return 0, valueError(text, "is ambiguous: M could mean minutes or months; write %sm for minutes, or use days such as 30d", number)
	case slices.Contains(calendarUnits, lower):
		return 0, valueError(text, "counts months or years, which vary in length; use days such as 30d, or a cron schedule (minutes are 5m or PT5M)")
	case !known:
		return 0, notDuration(text)
	default:
		return unit, nil
	}
}

// multiply returns a decimal number of units. ok is false on overflow.
func multiply(number string, unit time.Duration) (length time.Duration, ok bool) {
	// Package time does the decimal arithmetic, in a unit that it knows.
	base := min(unit, time.Second)
	suffix := strings.TrimPrefix(base.String(), "1")
	length, err := time.ParseDuration(number + suffix)
	factor := unit / base
	if err != nil || length > math.MaxInt64/factor {
		return 0, false
	}
	return length * factor, true
}
