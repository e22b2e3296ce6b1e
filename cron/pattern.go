// Package cron parses cron patterns and computes when they fire in a time zone, with
// explicit rules for the hours that daylight saving time skips or repeats.
//
// A [Pattern] is a parsed cron expression. A [Zone] holds the UTC offsets of an IANA
// time zone. A [Schedule] combines patterns, exclusions, a zone and daylight saving
// [Rules]:
//
//	s, err := cron.Compile(cron.Spec{Lines: []string{"30 2 * * *"}, Zone: "Europe/Berlin"})
//	if err != nil {
//		return err
//	}
//	next, ok := s.Next(time.Now())
//
// [Translate] rewrites expressions of other schedulers, such as Quartz and EventBridge,
// as patterns, and [Readable] prepares a pattern for display.
//
// All three types are immutable and safe for concurrent use. Results are the same on
// every machine, because the time zone database is built in and the package never
// reads the clock, the environment or files. It starts no goroutines, and its only
// state is a cache of decoded zones.
//
// The package knows nothing about jobs, catch-up or overlap. It is used by previews
// and by the shard leader's expander, which computes upcoming occurrences. The state
// machine does not use it, because replaying a log must always give the same result
// and time zone data changes. See docs/guides/schedules.md for the syntax and rules.
//
// The package is not stable: any release may change it.
package cron

import "math/bits"

// Pattern is a parsed cron pattern. Patterns that match the same times under the same
// rules compare equal with ==. The zero Pattern matches nothing.
type Pattern struct {
	// Bit n stands for second, minute, hour and month n, and for year FirstYear+n.
	seconds, minutes uint64
	hours            uint32
	months           uint16
	years            yearSet

	// moving means that the hour field has a wildcard or a step. See Rules.
	moving bool

	days dayRule
	// table holds the matching days for each month shape, bit d for day d.
	table [shapes]uint32
}

type yearSet [4]uint64

func (s *yearSet) has(year int) bool {
	n := year - FirstYear
	return n >= 0 && year <= LastYear && s[n/64]>>(n%64)&1 != 0
}

// from is the first year of the set at or after year, or LastYear+1.
func (s *yearSet) from(year int) int {
	n := max(year-FirstYear, 0)
	for i := n / 64; i < len(s); i++ {
		word := s[i]
		if i == n/64 {
			word &= ^uint64(0) << (n % 64)
		}
		if word != 0 {
			return FirstYear + i*64 + bits.TrailingZeros64(word)
		}
	}
	return LastYear + 1
}

// tabulate fills in p.table.
func (p *Pattern) tabulate() {
	for length := 28; length <= 31; length++ {
		for weekday := range 7 {
			p.table[shapeOf(length, weekday)] = p.days.mask(length, weekday)
		}
	}
}

// daysOf returns the matching days of month i, bit d for day d.
func (p *Pattern) daysOf(i int) uint32 {
	if p.months>>(i%12+1)&1 == 0 || !p.years.has(tableYear+i/12) {
		return 0
	}
	return p.table[months[i].shape]
}

// monthFrom returns the first month at or after month i that matches the month and
// year fields, or -1.
func (p *Pattern) monthFrom(i int) int {
	for {
		year := tableYear + i/12
		if next := p.years.from(year); next != year {
			year, i = next, (next-tableYear)*12
		}
		if year > LastYear {
			return -1
		}
		if rest := p.months >> (i%12 + 1); rest != 0 {
			return i + bits.TrailingZeros16(rest)
		}
		i = (year + 1 - tableYear) * 12
	}
}

// timeFrom returns the first matching time of day at or after second.
func (p *Pattern) timeFrom(second int) (int, bool) {
	h, m, s := second/3600, second/60%60, second%60
	if p.hours>>h&1 != 0 {
		if p.minutes>>m&1 != 0 {
			if rest := p.seconds >> s; rest != 0 {
				return second + bits.TrailingZeros64(rest), true
			}
		}
		if rest := p.minutes >> (m + 1); rest != 0 {
			m += 1 + bits.TrailingZeros64(rest)
			return h*3600 + m*60 + bits.TrailingZeros64(p.seconds), true
		}
	}
	rest := p.hours >> (h + 1)
	if rest == 0 {
		return 0, false
	}
	h += 1 + bits.TrailingZeros32(rest)
	return h*3600 + bits.TrailingZeros64(p.minutes)*60 + bits.TrailingZeros64(p.seconds), true
}

// onDay reports whether the pattern matches the day of c.
func (p *Pattern) onDay(c Civil) bool {
	day, _ := c.split()
	i := monthOf(day)
	return p.daysOf(i)>>(day-int(months[i].first)+1)&1 != 0
}

// perDay returns how many times the pattern fires on a matching day.
func (p *Pattern) perDay() int {
	return bits.OnesCount32(p.hours) * bits.OnesCount64(p.minutes) * bits.OnesCount64(p.seconds)
}
