package cron

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Dialect names the scheduler for which a cron expression was written.
type Dialect uint8

const (
	// DialectUnspecified is Carillon's syntax. An expression that means something else
	// in another scheduler is reported as ambiguous.
	DialectUnspecified Dialect = iota
	// DialectStandard is Carillon's syntax, without warnings.
	DialectStandard
	// DialectQuartz has seconds first, an optional year last, and days of the week from
	// 1 (Sunday) to 7.
	DialectQuartz
	// DialectEventBridge has minutes first, a year last, and days of the week from 1
	// (Sunday) to 7.
	DialectEventBridge
)

// String returns the name of the scheduler.
func (d Dialect) String() string {
	switch d {
	case DialectQuartz:
		return "Quartz"
	case DialectEventBridge:
		return "EventBridge"
	}
	return "Carillon"
}

// Translation is a cron expression in Carillon's terms. Either Line or Interval is set.
type Translation struct {
	// Line is the expression in the syntax of [Parse].
	Line string
	// Interval is the period of @every or rate().
	Interval time.Duration
	// Zone is the time zone of a CRON_TZ= or TZ= prefix, or empty. It is not checked.
	Zone string
	// Ambiguity shows both readings of an expression whose meaning depends on the
	// dialect, if that is DialectUnspecified. Line is then the reading in Carillon's syntax,
	// which callers use only to recognize a schedule that is already stored.
	Ambiguity string
	// Warning explains an expression that restricts both the day of month and the day of
	// week, except with DialectStandard.
	Warning string
}

// Translate rewrites an expression of a dialect in Carillon's syntax. In every dialect
// it also reads the forms that have only one meaning: a CRON_TZ= or TZ= prefix, full
// names of days and months, @every, and EventBridge's cron() and rate().
//
// Unless the dialect is Quartz or EventBridge, an expression that [Parse] accepts is
// returned unchanged. An invalid one may be too, so the caller must still parse or
// compile the result. All errors are [*SyntaxError].
func Translate(text string, d Dialect) (Translation, error) {
	if len(text) > MaxTextBytes || d <= DialectStandard && isPlain(text) {
		return Translation{Line: text}, nil
	}
	t, err := translate(text, d)
	if syntax := (*SyntaxError)(nil); errors.As(err, &syntax) && syntax.Text != text {
		// The column refers to rewritten text, which the user has not seen.
		err = &SyntaxError{Text: text, Reason: reasonOf(err)}
	}
	return t, err
}

// reasonOf returns the field and reason of a syntax error, without the text and column.
func reasonOf(err error) string {
	var syntax *SyntaxError
	switch {
	case !errors.As(err, &syntax):
		return err.Error()
	case syntax.Field == "":
		return syntax.Reason
	}
	return syntax.Field + ": " + syntax.Reason
}

// isPlain reports, without allocating, that text needs neither translation nor a warning.
func isPlain(text string) bool {
	letters := 0
	for _, c := range []byte(text) {
		if letters++; c|0x20 < 'a' || c|0x20 > 'z' {
			letters = 0
		}
		if letters > len("MON") || c == '?' || c == '=' || c == '(' {
			return false
		}
	}
	return !mayRestrictBothDays(text)
}

var (
	zonePrefix = regexp.MustCompile(`^(?i:CRON_TZ|TZ)=(\S*)\s*`)
	awsCall    = regexp.MustCompile(`^(?i)(cron|rate|at)\s*\((.*)\)$`)
	everyMacro = regexp.MustCompile(`^(?i)@every(\s+|$)`)
)

// NamesZone reports whether an expression begins with its own time zone.
func NamesZone(text string) bool { return zonePrefix.MatchString(strings.TrimSpace(text)) }

func translate(text string, d Dialect) (t Translation, err error) {
	body := strings.TrimSpace(text)
	if m := zonePrefix.FindStringSubmatch(body); m != nil {
		if t.Zone, body = strings.Trim(m[1], `"'`), body[len(m[0]):]; t.Zone == "" {
			return t, reasonf("the time zone after = is missing; write it like CRON_TZ=Europe/Berlin")
		}
	} else if _, err := Parse(text); err == nil {
		body = text
	}
	call := awsCall.FindStringSubmatch(body)
	switch {
	case everyMacro.MatchString(body):
		t.Interval, err = parseEvery(everyMacro.ReplaceAllString(body, ""))
	case call != nil && upper(call[1]) == "RATE":
		t.Interval, err = parseRate(call[2])
	case call != nil && upper(call[1]) == "AT":
		err = reasonf("EventBridge's at() runs once; use a schedule with at instead of cron")
	case call != nil:
		t.Line, err = fromCronCall(ShortenNames(call[2]), d)
	case d >= DialectQuartz && !strings.HasPrefix(strings.TrimSpace(body), "@"):
		t.Line, err = fromDialect(ShortenNames(body), d)
	default:
		t.Line = ShortenNames(body)
		if t.Ambiguity, err = checkStandard(t.Line); d != DialectUnspecified {
			t.Ambiguity = ""
		}
	}
	if err == nil && t.Ambiguity == "" && d != DialectStandard {
		t.Warning = eitherDayWarning(t.Line)
	}
	return t, err
}

func reasonf(format string, args ...any) error {
	return &SyntaxError{Reason: fmt.Sprintf(format, args...)}
}

func parseEvery(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, reasonf("@every needs a positive duration such as 90s, 1h30m or 24h")
	}
	return d, nil
}

var rateUnits = map[string]time.Duration{"MINUTE": time.Minute, "HOUR": time.Hour, "DAY": 24 * time.Hour}

func parseRate(text string) (time.Duration, error) {
	if words := strings.Fields(upper(text)); len(words) == 2 {
		n, err := strconv.ParseInt(words[0], 10, 64)
		if unit := rateUnits[strings.TrimSuffix(words[1], "S")]; err == nil && unit != 0 && n > 0 && n <= int64((1<<63-1)/unit) {
			return time.Duration(n) * unit, nil
		}
	}
	return 0, reasonf("EventBridge's rate() needs a positive number of minutes, hours or days, as in rate(5 minutes); " +
		"for other intervals use a schedule with every")
}

var letterRun = regexp.MustCompile(`[A-Za-z]{4,}`)

// shortNames maps the full names of days and months, and common abbreviations of them, to three letters.
var shortNames = func() map[string]string {
	full := []string{"TUES", "WEDS", "THUR", "THURS", "SEPT"}
	for day := time.Sunday; day <= time.Saturday; day++ {
		full = append(full, upper(day.String()))
	}
	for month := time.January; month <= time.December; month++ {
		full = append(full, upper(month.String()))
	}
	names := map[string]string{}
	for _, name := range full {
		names[name] = name[:3]
	}
	return names
}()

// ShortenNames replaces the full English names of days and months with the three
// letters that [Parse] accepts.
func ShortenNames(text string) string {
	return letterRun.ReplaceAllStringFunc(text, func(name string) string {
		if short, ok := shortNames[upper(name)]; ok {
			return short
		}
		return name
	})
}

// fromCronCall translates the inside of cron(). Other products use the same wrapper with
// seconds first, so without a dialect it must have the ? that EventBridge requires.
func fromCronCall(text string, d Dialect) (string, error) {
	if d == DialectQuartz || d != DialectEventBridge && dialectOf(text) != DialectEventBridge {
		return "", reasonf("cron() is read as EventBridge, which has 6 fields and a ? for one of the day fields, as in " +
			"cron(0 12 * * ? *); for any other dialect remove cron( and )")
	}
	return fromDialect(text, DialectEventBridge)
}

// fromDialect translates a Quartz or EventBridge expression.
func fromDialect(text string, d Dialect) (string, error) {
	words := strings.Fields(upper(text))
	switch n := len(words); {
	case d == DialectEventBridge && n != 6:
		return "", reasonf("it has %d fields; EventBridge has 6 (minute, hour, day of month, month, day of week, year)", n)
	case d == DialectEventBridge:
		words = append([]string{"0"}, words...)
	case n != 6 && n != 7:
		return "", reasonf("it has %d fields; Quartz has 6 (second, minute, hour, day of month, month, day of week) or 7 (year last)", n)
	}
	for i, w := range words {
		if w[0] == '/' {
			words[i] = "*" + w
		}
	}
	var err error
	if words[5], err = nameWeekdays(words[5], d); err != nil {
		return "", err
	}
	p, err := Parse(strings.Join(words, " "))
	if err != nil {
		return "", err
	}
	if !p.days.anyDay && !p.days.anyWeekday {
		return "", reasonf("%s does not allow both a day of month and a day of week; write ? for one of them", d)
	}
	return Readable(p.String()), nil
}

// weekdayNumber matches a number in a day-of-week field, with the / or # that shows if it is a count rather than a day.
var weekdayNumber = regexp.MustCompile(`[/#]?\d+`)

// nameWeekdays replaces the days in a field that counts from 1 for Sunday with their names.
func nameWeekdays(text string, d Dialect) (named string, err error) {
	if text == "L" {
		return "SAT", nil
	}
	named = weekdayNumber.ReplaceAllStringFunc(text, func(number string) string {
		if number[0] == '/' || number[0] == '#' {
			return number
		}
		n, _ := strconv.Atoi(number) // too many digits give the largest int
		if n < 1 || n > 7 {
			err = reasonf("day of week: %.40q is not allowed; %s counts from 1 (Sunday) to 7 (Saturday)", number, d)
			return number
		}
		return weekdayField.names[n-1]
	})
	return named, err
}
