package cron

import (
	"errors"
	"fmt"
	"iter"
	"time"
)

// Limits on a schedule. They keep the search for an occurrence to about a millisecond
// at worst.
const (
	MaxLines         = 16
	MaxExcludedLines = 4
	MaxExcludedDates = 400
)

// endOfYears is an instant after the last local year of every zone.
var endOfYears = int64(CivilOf(LastYear+1, 1, 2, 0, 0, 0))

// Gap is the rule for a local time that is skipped when the clocks are set forward, as
// at the start of daylight saving time.
type Gap uint8

const (
	// GapShift fires at the first instant after the gap.
	GapShift Gap = iota
	// GapSkip does not fire.
	GapSkip
)

// Repeat is the rule for a local time that occurs twice when the clocks are set back,
// as at the end of daylight saving time.
type Repeat uint8

const (
	// RepeatFirst fires the first time.
	RepeatFirst Repeat = iota
	// RepeatLast fires the second time.
	RepeatLast
	// RepeatBoth fires both times.
	RepeatBoth
)

// Rules determine how fixed patterns behave at daylight saving time changes. A pattern
// is fixed if its hour field has no wildcard or step, like "30 2 * * *".
//
// Other patterns, like "*/15 * * * *", are called moving. They ignore the rules and
// follow elapsed time. They fire in both passes through a repeated hour. A time in a
// gap fires at the instant it would have had without the clock change, unless that
// falls on a day that the pattern does not match.
type Rules struct {
	Gap    Gap
	Repeat Repeat
}

// Spec describes a schedule.
type Spec struct {
	// Lines are cron patterns. The schedule fires when any of them matches, at most
	// once per instant.
	Lines []string
	// Zone is an IANA time zone name, as accepted by LoadZone.
	Zone    string
	Rules   Rules
	Exclude Exclusions
	// Start and End are inclusive bounds on the occurrences. Zero means no bound.
	Start, End time.Time
}

// Schedule is a compiled [Spec]. It is immutable and safe for concurrent use.
type Schedule struct {
	lines      []Pattern
	zone       *Zone
	rules      Rules
	exclude    *exclusions
	start, end int64
}

// FieldError describes an invalid field of a [Spec].
type FieldError struct {
	// Field is one of lines, lines[n], zone, rules, end, exclude.dates,
	// exclude.dates[n], exclude.weekdays, exclude.lines and exclude.lines[n]. For a
	// schedule that never fires, it is lines.
	Field string
	Err   error
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Err.Error() }
func (e *FieldError) Unwrap() error { return e.Err }

func fieldError(field string, err error) error { return &FieldError{field, err} }

func elementError(field string, i int, err error) error {
	return &FieldError{fmt.Sprintf("%s[%d]", field, i), err}
}

// Compile checks a Spec and binds it to the built-in time zone data. Its errors are *FieldError. A schedule that never fires
// is an error.
func Compile(spec Spec) (*Schedule, error) { return BuiltinZoneData().Compile(spec) }

// Compile is like the function Compile, but takes the time zone from d.
func (d *ZoneData) Compile(spec Spec) (*Schedule, error) {
	if len(spec.Lines) == 0 || len(spec.Lines) > MaxLines {
		return nil, fieldError("lines", fmt.Errorf("%d lines; must be 1 to %d", len(spec.Lines), MaxLines))
	}
	s := &Schedule{rules: spec.Rules, end: endOfYears}
	for i, text := range spec.Lines {
		p, err := Parse(text)
		if err != nil {
			return nil, elementError("lines", i, err)
		}
		s.lines = append(s.lines, p)
	}
	var err error
	if s.zone, err = d.Load(spec.Zone); err != nil {
		return nil, fieldError("zone", err)
	}
	if spec.Rules.Gap > GapSkip || spec.Rules.Repeat > RepeatBoth {
		return nil, fieldError("rules", errors.New("unknown gap or repeat"))
	}
	if s.exclude, err = compileExclusions(spec.Exclude); err != nil {
		return nil, err
	}
	if !spec.Start.IsZero() {
		if s.start = spec.Start.Unix(); spec.Start.Nanosecond() > 0 {
			s.start++
		}
	}
	if !spec.End.IsZero() {
		s.end = min(spec.End.Unix(), endOfYears)
	}
	// Nothing fires before 1970.
	s.start = max(s.start, 0)
	if s.end < s.start {
		return nil, fieldError("end", errors.New("it is before the start"))
	}
	if err := s.fires(); err != nil {
		return nil, fieldError("lines", err)
	}
	return s, nil
}

// fires returns nil if the schedule fires at least once, or else an error that
// explains why not.
func (s *Schedule) fires() error {
	if _, ok := s.next(s.start-1, s.exclude); ok {
		return nil
	}
	if _, ok := s.next(s.start-1, nil); ok {
		return errors.New("it never fires: all its times are excluded")
	}
	unbounded := *s
	unbounded.end = endOfYears
	if h, ok := unbounded.next(s.start-1, nil); ok {
		return fmt.Errorf("it never fires between its start and its end: the first time after its start is %s",
			time.Unix(h.at, 0).UTC().Format(time.RFC3339))
	}
	unbounded.start = 0
	if _, ok := unbounded.next(-1, nil); ok {
		return errors.New("it never fires: all its times lie before its start")
	}
	return fmt.Errorf("it never fires: daylight saving time in %s skips all its times, and the rule for gaps is skip", s.zone.name)
}

// Zone returns the schedule's time zone.
func (s *Schedule) Zone() *Zone { return s.zone }

// Lines returns the patterns in canonical form.
func (s *Schedule) Lines() []string {
	texts := make([]string, len(s.lines))
	for i := range s.lines {
		texts[i] = s.lines[i].String()
	}
	return texts
}

// ExcludedLines returns the exclusion patterns in canonical form, or nil.
func (s *Schedule) ExcludedLines() []string {
	if s.exclude == nil {
		return nil
	}
	var texts []string
	for _, p := range s.exclude.lines {
		texts = append(texts, p.formatExcluding())
	}
	return texts
}

// End returns an instant after which the schedule never fires: Spec.End, or a time
// just after LastYear.
func (s *Schedule) End() time.Time { return time.Unix(s.end, 0).UTC() }

// Rule records how daylight saving time affected an occurrence.
type Rule uint8

const (
	// AsNamed means that the occurrence is at the time the pattern specifies.
	AsNamed Rule = iota
	// Shifted means that the specified time fell in a gap, and the occurrence was
	// moved.
	Shifted
	// Second means that the specified time occurs twice, and this is the second one.
	Second
)

func (r Rule) String() string { return [...]string{"as named", "shifted", "second of a repeat"}[r] }

// Occurrence is one firing.
type Occurrence struct {
	// At is the instant, in UTC.
	At time.Time
	// Local is the local time at At, and Named is the time that the pattern specified.
	// They differ only if Rule is Shifted. If a gap shifts several times to the same
	// instant, Named is the first of them.
	Local, Named Civil
	// OffsetSeconds is the zone's offset from UTC.
	OffsetSeconds int
	Rule          Rule
}

// Next returns the first occurrence strictly after the given time. ok is false if
// there is none up to LastYear.
func (s *Schedule) Next(after time.Time) (o Occurrence, ok bool) {
	h, ok := s.next(after.Unix(), s.exclude)
	if !ok {
		return Occurrence{}, false
	}
	return s.occurrence(h), true
}

// All iterates in order over the occurrences after the given time. It is faster than
// calling Next repeatedly, because it keeps the search state of each pattern.
func (s *Schedule) All(after time.Time) iter.Seq[Occurrence] {
	return func(yield func(Occurrence) bool) {
		c := s.cursor(s.exclude)
		for h, ok := c.next(after.Unix()); ok && yield(s.occurrence(h)); {
			h, ok = c.next(h.at)
		}
	}
}

// hit is the internal form of an Occurrence.
type hit struct {
	at    int64
	named Civil
	rule  Rule
}

func (s *Schedule) occurrence(h hit) Occurrence {
	at := time.Unix(h.at, 0).UTC()
	local, offset := s.zone.Local(at)
	return Occurrence{At: at, Local: local, Named: h.named, OffsetSeconds: offset, Rule: h.rule}
}

// next returns the first hit of any pattern after the given Unix second. Among hits at
// the same instant, it prefers one with the rule AsNamed.
func (s *Schedule) next(after int64, x *exclusions) (hit, bool) {
	if after = max(after, s.start-1); after >= s.end {
		return hit{}, false
	}
	var first earliest
	for i := range s.lines {
		l := s.line(i, x)
		first.offer(l.next(after))
	}
	return first.hit, first.found && first.at <= s.end
}

func (s *Schedule) line(i int, x *exclusions) line {
	return line{search{p: &s.lines[i], x: x}, s.zone, s.rules}
}

// earliest tracks the earliest of several patterns' hits.
type earliest struct {
	hit
	found bool
}

func (e *earliest) offer(h hit, ok bool) {
	if ok && (!e.found || h.at < e.at || h.at == e.at && h.rule == AsNamed) {
		e.hit, e.found = h, true
	}
}

// cursor finds successive hits. It remembers each pattern's next hit, so that a
// distant one is searched for only once. It is not safe for concurrent use.
type cursor struct {
	s     *Schedule
	lines []line
	// ahead holds each pattern's most recently found hit, which remains its next one
	// until the cursor passes it.
	ahead []earliest
	begun bool
}

func (s *Schedule) cursor(x *exclusions) *cursor {
	c := &cursor{s: s, lines: make([]line, len(s.lines)), ahead: make([]earliest, len(s.lines))}
	for i := range c.lines {
		c.lines[i] = s.line(i, x)
	}
	return c
}

// next is like Schedule.next. after must not decrease from call to call.
func (c *cursor) next(after int64) (hit, bool) {
	if after = max(after, c.s.start-1); after >= c.s.end {
		return hit{}, false
	}
	var first earliest
	for i := range c.lines {
		if l := &c.ahead[i]; !c.begun || l.found && l.at <= after {
			l.hit, l.found = c.lines[i].next(after)
		}
		first.offer(c.ahead[i].hit, c.ahead[i].found)
	}
	c.begun = true
	return first.hit, first.found && first.at <= c.s.end
}
