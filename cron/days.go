package cron

import "math/bits"

// dayRule is the parsed day-of-month and day-of-week fields of a pattern.
type dayRule struct {
	// anyDay and anyWeekday mean that the field is * or ?. If neither is, a day
	// matches when it satisfies either field.
	anyDay, anyWeekday bool

	// The day-of-month field. Bit d of days is day d, bit n of fromLast is L-n, bit d
	// of nearest is dW, and lastWorkday is LW.
	days, fromLast, nearest uint32
	lastWorkday             bool

	// The day-of-week field. Bit d of weekdays is every weekday d. Bit n of nth[d] is
	// d#n, and bit 0 is dL.
	weekdays uint8
	nth      [7]uint8
}

// mask returns the matching days, bit d for day d, of a month with the given length
// and first weekday.
func (r *dayRule) mask(length, firstWeekday int) uint32 {
	switch {
	case r.anyDay && r.anyWeekday:
		return allDays(length)
	case r.anyDay:
		return r.byWeekday(length, firstWeekday)
	case r.anyWeekday:
		return r.byDay(length, firstWeekday)
	default:
		return r.byDay(length, firstWeekday) | r.byWeekday(length, firstWeekday)
	}
}

func allDays(length int) uint32 { return 1<<(length+1) - 2 }

func (r *dayRule) byDay(length, firstWeekday int) uint32 {
	mask := r.days & allDays(length)
	for rest := r.fromLast; rest != 0; rest &= rest - 1 {
		if d := length - bits.TrailingZeros32(rest); d >= 1 {
			mask |= 1 << d
		}
	}
	// A day that the month does not have has no nearest workday; it is not clamped.
	for rest := r.nearest & allDays(length); rest != 0; rest &= rest - 1 {
		mask |= 1 << nearestWorkday(bits.TrailingZeros32(rest), length, firstWeekday)
	}
	if r.lastWorkday {
		d := length
		for isWeekend(d, firstWeekday) {
			d--
		}
		mask |= 1 << d
	}
	return mask
}

func isWeekend(d, firstWeekday int) bool {
	weekday := (firstWeekday + d - 1) % 7
	return weekday == 0 || weekday == 6
}

// nearestWorkday returns the Monday to Friday nearest to day d within the same month.
func nearestWorkday(d, length, firstWeekday int) int {
	switch (firstWeekday + d - 1) % 7 {
	case 6:
		if d > 1 {
			return d - 1
		}
		return d + 2
	case 0:
		if d < length {
			return d + 1
		}
		return d - 2
	default:
		return d
	}
}

func (r *dayRule) byWeekday(length, firstWeekday int) uint32 {
	var mask uint32
	for weekday := range 7 {
		first := 1 + (weekday-firstWeekday+7)%7
		if r.weekdays>>weekday&1 != 0 {
			for d := first; d <= length; d += 7 {
				mask |= 1 << d
			}
		}
		for rest := r.nth[weekday]; rest != 0; rest &= rest - 1 {
			d := first + 7*(bits.TrailingZeros8(rest)-1)
			if rest&1 != 0 {
				d = first + (length-first)/7*7
			}
			if d <= length {
				mask |= 1 << d
			}
		}
	}
	return mask
}
