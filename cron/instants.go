package cron

// line maps the civil times of one pattern to instants. It belongs to one call or one
// cursor.
type line struct {
	search
	zone  *Zone
	rules Rules
}

// next returns the first instant after the given Unix second at which the pattern
// fires.
//
// It walks the zone's segments. Within a segment the offset is constant, so the result
// is the first matching civil time at or after the current one, provided the segment
// lasts that long. Segments that cannot contain a match are skipped: the first match
// from lo on is also the first in every later segment, unless the clocks are set back
// to before lo. Segments are long enough for that to happen at most once.
func (l *line) next(after int64) (hit, bool) {
	from := after + 1
	for i := l.zone.at(from); i < len(l.zone.segments); {
		seg := &l.zone.segments[i]
		from = max(from, seg.start)
		shifted, isShifted := l.shiftedFromGap(i, from)

		start, end := l.window(i)
		lo := max(Civil(from+seg.offset), start)
		c, ok := l.from(lo)
		if ok && c < end {
			h := hit{int64(c) - seg.offset, c, AsNamed}
			if i > 0 && c < l.zone.segments[i-1].civilEnd() {
				h.rule = Second
			}
			if isShifted && shifted.at < h.at {
				return shifted, true
			}
			return h, true
		}
		if isShifted {
			return shifted, true
		}

		if i++; i == len(l.zone.segments) {
			break
		}
		if start, _ := l.window(i); lo > start {
			// The clocks are set back to before lo, so search again.
			continue
		}
		if !ok {
			return hit{}, false
		}
		if i, ok = l.zone.reaching(c, i); !ok {
			break
		}
	}
	return hit{}, false
}

// window returns the civil times of segment i at which the pattern may fire. A moving
// pattern may fire at all of them. A fixed pattern omits the pass through a repeated
// hour that its Repeat rule excludes.
func (l *line) window(i int) (start, end Civil) {
	seg := &l.zone.segments[i]
	start, end = seg.civilStart(), seg.civilEnd()
	if l.p.moving {
		return start, end
	}
	if i > 0 && l.rules.Repeat == RepeatFirst {
		start = max(start, l.zone.segments[i-1].civilEnd())
	}
	if i+1 < len(l.zone.segments) && l.rules.Repeat == RepeatLast {
		end = min(end, l.zone.segments[i+1].civilStart())
	}
	return start, end
}

// shiftedFromGap returns the first hit at or after from, an instant in segment i, that
// results from a matching time in the gap before that segment.
func (l *line) shiftedFromGap(i int, from int64) (hit, bool) {
	lo, hi := l.zone.gap(i)
	if lo >= hi {
		return hit{}, false
	}
	seg := &l.zone.segments[i]
	if !l.p.moving {
		if from > seg.start || l.rules.Gap == GapSkip {
			return hit{}, false
		}
		c, ok := l.from(lo)
		return hit{seg.start, c, Shifted}, ok && c < hi
	}
	// Without the clock change, the local time at this instant would be c rather than
	// c + jump.
	jump := hi - lo
	for lo = max(lo, Civil(from+seg.offset)-jump); lo < hi; {
		c, ok := l.from(lo)
		if !ok || c >= hi {
			break
		}
		if l.p.onDay(c + jump) {
			return hit{int64(c+jump) - seg.offset, c, Shifted}, true
		}
		lo = nextDay(c+jump) - jump
	}
	return hit{}, false
}

func nextDay(c Civil) Civil {
	day, _ := c.split()
	return Civil(day+1) * daySeconds
}

// gap returns the civil times [lo, hi) that are skipped before segment i. The range is
// empty if the clocks are not set forward there.
func (z *Zone) gap(i int) (lo, hi Civil) {
	if i == 0 {
		return 0, 0
	}
	return z.segments[i-1].civilEnd(), z.segments[i].civilStart()
}
