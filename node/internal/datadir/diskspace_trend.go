package datadir

import (
	"slices"
	"time"
)

// scale is one way to read the trend: it compares three consecutive windows, and looks ahead as far as horizon.
type scale struct {
	windowMinutes int
	horizon       time.Duration
}

// The short scale notices a burst. It cannot tell a burst from the growth between two hourly expiries of history, so it looks
// no further ahead than the next expiry. Each window of the long scale contains such an expiry.
var scales = [...]scale{{windowMinutes: 5, horizon: time.Hour}, {windowMinutes: 60, horizon: 12 * time.Hour}}

const (
	// keptMinutes is three windows of the long scale.
	keptMinutes = 3 * 60
	// maxGap is the longest time without samples that the history survives.
	maxGap = 5 * time.Minute
)

// extent is the least and the most free space during some time.
type extent struct{ low, high uint64 }

func (e extent) union(other extent) extent {
	return extent{min(e.low, other.low), max(e.high, other.high)}
}

// trend forecasts free space from its recent history. It has no clock, and its zero value is an empty history.
//
// Free space is a sawtooth: compactions write files before they delete others, and history expires all at once. A line fitted to
// the samples would mostly measure the current tooth. What matters is whether the troughs sink, so trend compares the minima of
// consecutive windows. A pattern that repeats within a window has the same minimum in each.
type trend struct {
	// minutes holds the completed minutes, oldest first. current is the minute that started at began.
	minutes []extent
	current extent
	began   time.Time
}

// add records a sample. Times must not decrease.
func (t *trend) add(now time.Time, free uint64) {
	sample := extent{free, free}
	if t.began.IsZero() || now.Sub(t.began) > time.Minute+maxGap {
		*t = trend{current: sample, began: now}
	}
	for now.Sub(t.began) >= time.Minute {
		if t.minutes = append(t.minutes, t.current); len(t.minutes) > keptMinutes {
			t.minutes = slices.Delete(t.minutes, 0, 1)
		}
		t.current, t.began = sample, t.began.Add(time.Minute)
	}
	t.current = t.current.union(sample)
}

// forecast returns how soon the troughs reach reserve. ok is false if that is beyond the horizon of every scale.
func (t *trend) forecast(reserve uint64) (left time.Duration, ok bool) {
	for _, s := range scales {
		if d, reaches := s.forecast(t.minutes, reserve); reaches && (!ok || d < left) {
			left, ok = d, true
		}
	}
	return left, ok
}

func (s scale) forecast(minutes []extent, reserve uint64) (left time.Duration, ok bool) {
	if len(minutes) < 3*s.windowMinutes {
		return 0, false
	}
	var windows []extent
	for chunk := range slices.Chunk(minutes[len(minutes)-3*s.windowMinutes:], s.windowMinutes) {
		window := chunk[0]
		for _, minute := range chunk {
			window = window.union(minute)
		}
		windows = append(windows, window)
	}
	first, second, last := windows[0], windows[1], windows[2]
	// A higher peak means that space was freed. The minima would not show that until a whole window later.
	if first.low <= second.low || second.low <= last.low || last.high > second.high || last.high >= first.high {
		return 0, false
	}
	// The smaller of the two declines is used, so that a single step, such as a received snapshot, is not a trend. The peaks
	// must sink as well, because irregular compactions leave ever deeper troughs now and then by chance.
	perWindow := min(float64(min(first.low-second.low, second.low-last.low)), float64(first.high-last.high)/2)
	minutesLeft := float64(last.low-min(reserve, last.low)) / perWindow * float64(s.windowMinutes)
	if minutesLeft > s.horizon.Minutes() {
		return 0, false
	}
	return time.Duration(minutesLeft * float64(time.Minute)), true
}
