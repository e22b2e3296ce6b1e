package convert

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/cron"
)

// timeField describes one of cron's five time fields.
type timeField struct {
	name     string
	min, max int
	// size is the number of different values. Sunday has two numbers.
	size int
	// names stand for min, min+1 and so on.
	names []string
}

// The positions of the time fields.
const (
	minuteAt = iota
	hourAt
	dayAt
	monthAt
	weekdayAt
)

var timeFields = [...]timeField{
	{name: "minute", max: 59, size: 60},
	{name: "hour", max: 23, size: 24},
	{name: "day of month", min: 1, max: 31, size: 31},
	{name: "month", min: 1, max: 12, size: 12, names: strings.Fields("JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC")},
	{name: "day of week", max: 7, size: 7, names: strings.Fields("SUN MON TUE WED THU FRI SAT")},
}

// value reads a number or a name.
func (f timeField) value(text string) (int, bool) {
	if i := slices.Index(f.names, strings.ToUpper(cron.ShortenNames(text))); i >= 0 {
		return f.min + i, true
	}
	n, err := strconv.Atoi(text)
	return n, err == nil && f.min <= n && n <= f.max
}

// draw returns a number below n that stands in for a random one. It depends only on the source and the subject, so that it is the same
// after a reload and on every host. Changing this function would move the runs of existing crontabs.
func (o *Options) draw(subject string, n int) int {
	sum := sha256.Sum256([]byte(o.Source + "\n" + subject))
	drawn, _ := bits.Mul64(binary.BigEndian.Uint64(sum[:]), uint64(n))
	return int(drawn)
}

// rewriteRanges replaces the ranges and steps in five time fields that cron accepts and package cron does not.
func (t *crontab) rewriteRanges(e *Entry, fields []string) ([]string, error) {
	if len(fields) != len(timeFields) || len(e.schedule) > cron.MaxTextBytes {
		return fields, nil
	}
	rewritten, subject := make([]string, len(fields)), derivedID("", withoutSpaces(e.identity))
	for at, f := range timeFields {
		items := strings.Split(fields[at], ",")
		for i, item := range items {
			if !strings.Contains(item, "~") {
				items[i] = t.rewriteRange(e.Line, at, item)
				continue
			}
			from, to, err := randomBounds(at, item)
			if err != nil {
				return nil, err
			}
			items[i] = strconv.Itoa(from + t.draw(fmt.Sprintf("%s %d %d", subject, at, i), to-from+1))
			t.note(e.Line, "the %s %.32s is always read as %s for this command and source", f.name, item, items[i])
		}
		rewritten[at] = strings.Join(items, ",")
	}
	return rewritten, nil
}

// rewriteRange handles an item without a ~. It leaves errors to the parser.
func (t *crontab) rewriteRange(line, at int, item string) string {
	f := timeFields[at]
	body, stepText, _ := strings.Cut(item, "/")
	first, last, _ := strings.Cut(body, "-")
	from, hasFrom := f.value(first)
	to, hasTo := f.value(last)
	if endsOnSunday := at == weekdayAt && to == 0; hasFrom && hasTo && from > to && at != dayAt && !endsOnSunday {
		t.note(line, "the %s %.32s wraps around here, but cron does not support a range that runs backwards", f.name, body)
	}
	if step, err := strconv.Atoi(stepText); err == nil && step > f.size {
		t.note(line, "the %s %.32s matches only its first value, as in cron, because a step does not carry over; for an interval use @every",
			f.name, item)
		return body + "/" + strconv.Itoa(f.size)
	}
	return item
}

// randomBounds returns the values among which cronie's a~b chooses. Either bound may be missing.
func randomBounds(at int, item string) (from, to int, err error) {
	f := timeFields[at]
	first, last, _ := strings.Cut(item, "~")
	from, hasFrom := f.value(first)
	to, hasTo := f.value(last)
	if first == "" {
		from, hasFrom = f.min, true
	}
	if last == "" {
		to, hasTo = f.max, true
	}
	if !hasFrom || !hasTo || from > to {
		return 0, 0, fmt.Errorf("the %s %.32q is not a valid random range; write LOW~HIGH with values from %d to %d, and no step", f.name, item, f.min, f.max)
	}
	// The choice is permanent, so prefer a day that every month has.
	const shortestMonth = 28
	if at == dayAt && from <= shortestMonth {
		to = min(to, shortestMonth)
	}
	return from, to, nil
}

func withoutSpaces(text string) string { return blanks.Replace(text) }

var blanks = strings.NewReplacer(" ", "", "\t", "")
