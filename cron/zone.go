package cron

import (
	"fmt"
	"slices"
	"sort"
	"time"
)

// Zone is a named time zone, with its UTC offsets from FirstYear to LastYear. It is
// immutable.
type Zone struct {
	name     string
	segments []segment
}

// segment is a period [start, end), in Unix seconds, with a constant UTC offset.
//
// The package relies on two properties, which Zone.check enforces or newZone ensures:
// neighbouring segments have different offsets, and a segment is longer than the clock
// changes at its two ends combined. A civil time therefore has at most two instants,
// and the times skipped or repeated by consecutive transitions never overlap.
type segment struct {
	start, end int64
	offset     int64
}

func (s *segment) civilStart() Civil { return Civil(s.start + s.offset) }
func (s *segment) civilEnd() Civil   { return Civil(s.end + s.offset) }

// newZone lists a location's segments from before the first local year to after the last.
func newZone(name string, location *time.Location) *Zone {
	z := &Zone{name: name}
	at := time.Date(FirstYear, 1, 1, 0, 0, 0, 0, time.UTC).AddDate(0, 0, -2).In(location)
	last := time.Date(LastYear+1, 1, 3, 0, 0, 0, 0, time.UTC)
	for {
		_, offset := at.Zone()
		_, end := at.ZoneBounds()
		switch {
		case end.IsZero() || end.After(last):
			end = last
		case !end.After(at):
			// golang.org/issue/81583: on the last day of a leap year the end may lie in the past.
			end = at.Add(time.Hour)
		}
		next := segment{at.Unix(), end.Unix(), int64(offset)}
		// A transition that leaves the offset unchanged does not start a new segment.
		if n := len(z.segments); n > 0 && z.segments[n-1].offset == next.offset {
			z.segments[n-1].end = next.end
		} else {
			z.segments = append(z.segments, next)
		}
		if !end.Before(last) {
			return z
		}
		at = end
	}
}

// check verifies the properties of segments that the package relies on.
func (z *Zone) check() error {
	for i, seg := range z.segments {
		jumps := 0
		if i > 0 {
			jumps += abs(int(seg.offset - z.segments[i-1].offset))
		}
		if i+1 < len(z.segments) {
			jumps += abs(int(z.segments[i+1].offset - seg.offset))
		}
		from := time.Unix(seg.start, 0).UTC()
		switch {
		case abs(int(seg.offset)) >= daySeconds:
			return fmt.Errorf("its offset from UTC is a day or more from %s", from.Format(time.RFC3339))
		case seg.end-seg.start <= int64(jumps):
			return fmt.Errorf("its clock changes twice in too short a time after %s", from.Format(time.RFC3339))
		}
	}
	return nil
}

// SameOffsets reports whether two zones have the same offset from UTC at every instant from a given one on.
func (z *Zone) SameOffsets(other *Zone, from time.Time) bool {
	return slices.EqualFunc(z.segments[z.at(from.Unix()):], other.segments[other.at(from.Unix()):], func(a, b segment) bool {
		return a.end == b.end && a.offset == b.offset
	})
}

// Name returns the name by which the zone was loaded.
func (z *Zone) Name() string { return z.name }

// Local returns the local time and UTC offset at an instant. Outside FirstYear to
// LastYear it uses the nearest known offset.
func (z *Zone) Local(at time.Time) (local Civil, offsetSeconds int) {
	offset := z.segments[z.at(at.Unix())].offset
	return Civil(at.Unix() + offset), int(offset)
}

// Instants returns the first and last instant with local time c. They differ only if c
// occurs twice. If c is in a gap, both are the first instant after the gap.
func (z *Zone) Instants(c Civil) (first, last time.Time) {
	i, ok := z.reaching(c, 0)
	if !ok {
		i = len(z.segments) - 1
	}
	seg := &z.segments[i]
	at := max(int64(c)-seg.offset, seg.start)
	first, last = time.Unix(at, 0).UTC(), time.Unix(at, 0).UTC()
	if i+1 < len(z.segments) && z.segments[i+1].civilStart() <= c {
		last = time.Unix(int64(c)-z.segments[i+1].offset, 0).UTC()
	}
	return first, last
}

// at returns the index of the segment that contains a Unix second.
func (z *Zone) at(second int64) int {
	i := sort.Search(len(z.segments), func(i int) bool { return z.segments[i].end > second })
	return min(i, len(z.segments)-1)
}

// reaching returns the first segment, from i on, that ends after local time c. ok is
// false if there is none.
func (z *Zone) reaching(c Civil, i int) (j int, ok bool) {
	j = i + sort.Search(len(z.segments)-i, func(k int) bool { return z.segments[i+k].civilEnd() > c })
	return j, j < len(z.segments)
}

func abs(n int) int { return max(n, -n) }
