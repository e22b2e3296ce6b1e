package cron

import (
	"errors"
	"fmt"
	"strings"
)

// Limits on the text of a pattern.
const (
	// MaxTextBytes limits the length of a pattern, and MaxItems the length of a list
	// in one field. The canonical form of a valid pattern is also within these limits.
	MaxTextBytes = 2048
	MaxItems     = 160

	// shownBytes is how much of a text an error shows.
	shownBytes = 200
)

// SyntaxError describes an invalid pattern and the position of the problem.
type SyntaxError struct {
	// Text is the pattern as given.
	Text string
	// Column is the 1-based byte position, or 0 if the error concerns the whole
	// pattern. Field is the name of the field, or empty.
	Column int
	Field  string
	// Reason says what is wrong and what is allowed.
	Reason string
}

func (e *SyntaxError) Error() string {
	text := e.Text
	if len(text) > shownBytes {
		text = strings.ToValidUTF8(text[:shownBytes], "") + "…"
	}
	switch {
	case e.Column == 0:
		return fmt.Sprintf("cron pattern %q: %s", text, e.Reason)
	case e.Field == "":
		return fmt.Sprintf("cron pattern %q, column %d: %s", text, e.Column, e.Reason)
	default:
		return fmt.Sprintf("cron pattern %q, column %d, %s: %s", text, e.Column, e.Field, e.Reason)
	}
}

// macros are the names for common patterns.
var macros = map[string]string{
	"@YEARLY":   "0 0 1 1 *",
	"@ANNUALLY": "0 0 1 1 *",
	"@MONTHLY":  "0 0 1 * *",
	"@WEEKLY":   "0 0 * * 0",
	"@DAILY":    "0 0 * * *",
	"@MIDNIGHT": "0 0 * * *",
	"@HOURLY":   "0 * * * *",
}

// Parse parses a cron pattern with five fields (minute, hour, day of month, month, day
// of week), six (with seconds first) or seven (with the year last), or one of @hourly,
// @daily, @midnight, @weekly, @monthly, @yearly and @annually. A pattern that never
// matches between FirstYear and LastYear is an error. All errors are [*SyntaxError].
func Parse(text string) (Pattern, error) {
	p, _, err := parse(text)
	return p, err
}

// parse is Parse, but also reports whether the text has a seconds field.
func parse(text string) (p Pattern, seconds bool, err error) {
	if len(text) > MaxTextBytes {
		return Pattern{}, false, &SyntaxError{Text: text, Reason: fmt.Sprintf("longer than %d bytes", MaxTextBytes)}
	}
	words := split(text)
	if len(words) > 0 {
		if words, err = expand(text, words); err != nil {
			return Pattern{}, false, err
		}
	}
	if len(words) < 5 || len(words) > 7 {
		return Pattern{}, false, &SyntaxError{Text: text, Reason: fmt.Sprintf("it has %d fields; a pattern has 5 (minute, hour, "+
			"day of month, month, day of week), 6 (second first) or 7 (year last)", len(words))}
	}
	if seconds = len(words) > 5; !seconds {
		words = append([]word{{"0", 0}}, words...)
	}
	if len(words) < 7 {
		words = append(words, word{"*", len(text)})
	}
	if p, err = build(words); err == nil {
		p.tabulate()
		err = p.possible()
	}
	if syntax := (*SyntaxError)(nil); errors.As(err, &syntax) {
		syntax.Text = text
		return Pattern{}, false, syntax
	}
	return p, seconds, nil
}

// word is an upper-cased part of a pattern and its byte offset.
type word struct {
	text string
	at   int
}

func split(text string) []word {
	var words []word
	for i := 0; i < len(text); {
		if text[i] == ' ' || text[i] == '\t' {
			i++
			continue
		}
		start := i
		for i < len(text) && text[i] != ' ' && text[i] != '\t' {
			i++
		}
		words = append(words, word{upper(text[start:i]), start})
	}
	return words
}

// upper converts only ASCII letters, so that byte offsets do not change.
func upper(s string) string {
	b := []byte(s)
	for i, c := range b {
		if 'a' <= c && c <= 'z' {
			b[i] = c - 'a' + 'A'
		}
	}
	return string(b)
}

// expand replaces a macro such as @daily with its fields. It rejects prefixes and
// macros that other schedulers support and Carillon does not.
func expand(text string, words []word) ([]word, error) {
	first := words[0]
	wrong := func(reason string) ([]word, error) {
		return nil, &SyntaxError{Text: text, Column: first.at + 1, Reason: reason}
	}
	switch {
	case strings.HasPrefix(first.text, "TZ=") || strings.HasPrefix(first.text, "CRON_TZ="):
		return wrong("a pattern must not include a time zone; set the schedule's zone instead")
	case first.text == "@EVERY":
		return wrong("@every is not supported; for a fixed interval use every, not cron")
	case first.text == "@REBOOT":
		return wrong("Vixie cron's @reboot is not supported: restarting the scheduler never fires a job; " +
			"have the machine's init system run the command, or create a job without a schedule, which runs at once")
	case first.text[0] != '@':
		return words, nil
	}
	fields, known := macros[first.text]
	switch {
	case !known:
		return wrong("unknown macro; use one of @hourly, @daily, @midnight, @weekly, @monthly, @yearly, @annually")
	case len(words) > 1:
		first = words[1]
		return wrong("nothing may follow a macro such as @daily")
	}
	words = split(fields)
	for i := range words {
		words[i].at = first.at
	}
	return words, nil
}

// build reads the seven fields.
func build(words []word) (Pattern, error) {
	var p Pattern
	var sets [7]values
	for i := range fields {
		f := &fields[i]
		var special func(item word) (bool, error)
		switch f {
		case dayField:
			special = p.days.specialDay
		case weekdayField:
			special = p.days.specialWeekday
		}
		var err error
		if sets[i], err = f.parse(words[i], special); err != nil {
			return Pattern{}, err
		}
	}
	p.seconds, p.minutes, p.hours = sets[0].bits[0], sets[1].bits[0], uint32(sets[2].bits[0])
	p.moving = sets[2].all || sets[2].steps || p.hours == 1<<24-1
	p.months, p.years = uint16(sets[4].bits[0])<<1, yearSet(sets[6].bits)
	if p.days.anyDay = sets[3].all; !p.days.anyDay {
		p.days.days = uint32(sets[3].bits[0]) << 1
	} else {
		p.days.fromLast, p.days.nearest, p.days.lastWorkday = 0, 0, false
	}
	if p.days.anyWeekday = sets[5].all; !p.days.anyWeekday {
		p.days.weekdays = uint8(sets[5].bits[0]&0x7f | sets[5].bits[0]>>7)
	} else {
		p.days.nth = [7]uint8{}
	}
	return p, nil
}

// possible returns an error if the pattern never matches.
func (p *Pattern) possible() error {
	if p.monthWithDay(0) >= 0 {
		return nil
	}
	anyYear := *p
	anyYear.years = everyYear
	i := anyYear.monthWithDay(0)
	if i < 0 {
		return &SyntaxError{Reason: "it never fires: that day does not occur in any of its months"}
	}
	return &SyntaxError{Reason: fmt.Sprintf("it never fires: none of its years has such a day; the first year that has is %d", tableYear+i/12)}
}

// monthWithDay returns the first month at or after month i with a matching day, or -1.
func (p *Pattern) monthWithDay(i int) int {
	for i = p.monthFrom(i); i >= 0 && p.daysOf(i) == 0; {
		i = p.monthFrom(i + 1)
	}
	return i
}
