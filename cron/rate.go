package cron

import (
	"math/bits"
	"time"

	"github.com/cespare/xxhash/v2"
)

// Rate is how often a schedule fires.
type Rate struct {
	// BusiestDay is the most occurrences on one day, and Year the total in 365 days.
	BusiestDay, Year int
}

// PerDay estimates the rate over the 365 days starting on the day of from, for
// previews and limits. It ignores the schedule's start and end and daylight saving
// time.
func (s *Schedule) PerDay(from time.Time) Rate {
	var r Rate
	local, _ := s.zone.Local(from)
	day, _ := local.split()
	// Days on which the same lines are active have the same count.
	known := map[[3]uint8]int{}
	for d := day; d < day+365; d++ {
		i := monthOf(d)
		dom := d - int(months[i].first) + 1
		var lines uint16
		var on uint8
		for n := range s.lines {
			if s.lines[n].daysOf(i)>>dom&1 != 0 {
				lines |= 1 << n
			}
		}
		if s.exclude != nil {
			if s.exclude.daysOf(i)>>dom&1 != 0 {
				continue
			}
			on = s.exclude.linesOn(i, dom)
		}
		key := [3]uint8{uint8(lines), uint8(lines >> 8), on}
		count, ok := known[key]
		if !ok {
			count = s.countDay(lines, on)
			known[key] = count
		}
		r.BusiestDay = max(r.BusiestDay, count)
		r.Year += count
	}
	return r
}

// MostPerDay returns a cheap upper bound on BusiestDay for any year. It assumes that
// all patterns fire on the same day, at different times, without exclusions.
func (s *Schedule) MostPerDay() int {
	most := 0
	for i := range s.lines {
		most += s.lines[i].perDay()
	}
	return most
}

// countDay counts the seconds of a day that match one of lines and none of the
// exclusion patterns in on.
func (s *Schedule) countDay(lines uint16, on uint8) int {
	if on == 0 && lines&(lines-1) == 0 {
		if lines == 0 {
			return 0
		}
		return s.lines[bits.TrailingZeros16(lines)].perDay()
	}
	count := 0
	for h := range 24 {
		var inHour uint8
		if on != 0 {
			inHour = s.exclude.atHour(on, h)
		}
		for m := range 60 {
			var seconds uint64
			for rest := lines; rest != 0; rest &= rest - 1 {
				if p := &s.lines[bits.TrailingZeros16(rest)]; p.hours>>h&1 != 0 && p.minutes>>m&1 != 0 {
					seconds |= p.seconds
				}
			}
			if seconds != 0 && inHour != 0 {
				seconds &^= s.exclude.secondsAt(inHour, m)
			}
			count += bits.OnesCount64(seconds)
		}
	}
	return count
}

// Spread returns a job's jitter: a fixed delay after each scheduled time, so that jobs
// with the same schedule do not all start at once. The delay is a whole number of
// milliseconds in [0, window).
//
// It is the xxHash64 (seed 0) of "spread", a zero byte and id, taken as a fraction of
// 2^64 and multiplied by window. This must never change; golden tests check it.
func Spread(id string, window time.Duration) time.Duration {
	ms := window.Milliseconds()
	if ms <= 0 {
		return 0
	}
	var buf [256]byte
	hash := xxhash.Sum64(append(append(buf[:0], "spread\x00"...), id...))
	share, _ := bits.Mul64(hash, uint64(ms))
	return time.Duration(share) * time.Millisecond
}
