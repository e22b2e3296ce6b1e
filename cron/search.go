package cron

import "math/bits"

// search finds the civil times that match a pattern and are not excluded. It belongs
// to one call or one cursor.
type search struct {
	p *Pattern
	// x is nil if there are no exclusions.
	x *exclusions

	// found caches the result of the last scan, which started at scanStart. It is also
	// the result for any start between the two.
	scanStart, found Civil
	// scanned means that the cache is valid, and none that the scan found nothing.
	scanned, none bool

	// The remaining fields keep the search fast when exclusion patterns rule out many
	// whole days. n is a set of exclusion patterns as a bit mask. Bit n of covered
	// means that this set is known to leave no match in a day, and bit n of
	// coveredHours the same for an hour that they all match. skip caches the resulting
	// days by month shape.
	covered, coveredHours uint16
	skip                  [shapes][2]skip
	// masks holds the matching days of each exclusion pattern in the current month.
	masks [MaxExcludedLines]uint32
}

// skip records days of a month shape that have no match whenever at least the
// exclusion patterns in lines apply to the month.
type skip struct {
	lines uint8
	days  uint32
}

// from returns the first match at or after c. ok is false if there is none up to
// LastYear.
func (s *search) from(c Civil) (found Civil, ok bool) {
	if !s.scanned || c < s.scanStart || !s.none && c > s.found {
		found, ok = s.scan(c)
		s.scanned, s.scanStart, s.found, s.none = true, c, found, !ok
	}
	return s.found, !s.none
}

// scan is like from but does not use the cached result.
func (s *search) scan(c Civil) (found Civil, ok bool) {
	day, second := c.split()
	i := monthOf(day)
	// Leave out the days of the first month that are before c.
	days := s.daysOf(i) &^ (1<<(day-int(months[i].first)+1) - 1)
	for {
		for ; days != 0; days &= days - 1 {
			d := bits.TrailingZeros32(days)
			at := int(months[i].first) + d - 1
			if at != day {
				second = 0
			}
			if t, ok := s.timeFrom(i, d, second); ok {
				return Civil(at)*daySeconds + Civil(t), true
			}
		}
		if i = s.p.monthFrom(i + 1); i < 0 {
			return 0, false
		}
		days = s.daysOf(i)
	}
}

// daysOf returns the days of month i that match and are not known to be entirely
// excluded.
func (s *search) daysOf(i int) uint32 {
	days := s.p.daysOf(i)
	if s.x == nil || days == 0 {
		return days
	}
	if days &^= s.x.daysOf(i); len(s.x.lines) == 0 {
		return days
	}
	lines := s.x.linesIn(i)
	if lines == 0 {
		s.masks = [MaxExcludedLines]uint32{}
		return days
	}
	known := &s.skip[months[i].shape]
	for _, k := range known {
		if k.lines&^lines == 0 {
			days &^= k.days
		}
	}
	if days == 0 {
		return 0
	}
	if known[0].lines != lines {
		// Record new findings in the first entry, and keep the previous one as the
		// second.
		known[0], known[1] = skip{lines: lines}, known[0]
	}
	for n := range s.x.lines {
		s.masks[n] = s.x.lines[n].daysOf(i)
	}
	return days
}

// timeFrom returns the first match at or after second on day d of month i, which must
// be a matching day.
func (s *search) timeFrom(i, d, second int) (int, bool) {
	if s.x == nil {
		return s.p.timeFrom(second)
	}
	var lines uint8
	for n := range s.x.lines {
		lines |= uint8(s.masks[n]>>d&1) << n
	}
	if lines == 0 {
		return s.p.timeFrom(second)
	}
	if s.covered>>lines&1 == 0 {
		if t, ok := s.freeFrom(lines, second); ok || second > 0 {
			return t, ok
		}
		s.covered |= 1 << lines
	}
	s.skip[months[i].shape][0].days |= 1 << d
	return 0, false
}

// freeFrom returns the first matching time of day at or after second that lines do not
// exclude.
func (s *search) freeFrom(lines uint8, second int) (int, bool) {
	for h := second / 3600; h < 24; h++ {
		if s.p.hours>>h&1 == 0 {
			continue
		}
		inHour := s.x.atHour(lines, h)
		if s.coveredHours>>inHour&1 != 0 {
			continue
		}
		from := max(second-h*3600, 0)
		if t, ok := s.freeInHour(inHour, from); ok {
			return h*3600 + t, true
		}
		if from == 0 {
			s.coveredHours |= 1 << inHour
		}
	}
	return 0, false
}

// freeInHour returns the first matching second of an hour, at or after second, that
// lines do not exclude. All of lines must match the hour.
func (s *search) freeInHour(lines uint8, second int) (int, bool) {
	for m := second / 60; m < 60; m++ {
		if s.p.minutes>>m&1 == 0 {
			continue
		}
		free := s.p.seconds &^ s.x.secondsAt(lines, m)
		if m == second/60 {
			free &^= 1<<(second%60) - 1
		}
		if free != 0 {
			return m*60 + bits.TrailingZeros64(free), true
		}
	}
	return 0, false
}
