package dispatch

// This file decides when the planner notices due timers. It has no clock and no lock.
//
// A commit has a fixed cost in messages, syncs and wake-ups that is many times the cost of one execution. Timers are therefore noticed in
// ticks: at most once in each TickMS, for all shards together, so that their rounds share one commit and one claim. Ticks are aligned to
// the clock, so the leaders on all nodes fire together. If they find few timers, nearly all the cost is fixed, and they come only once in
// each SlowMS.
//
// A timer on an idle node does not wait: the first one after idleTicks periods without a tick starts a tick at once. So does a timer that
// is already due when it is written, such as that of a job to run now, and a claim that does not wait.

const (
	// idleTicks is the number of periods without a tick after which a node counts as idle.
	idleTicks = 10
	// sparseTimers is the number of timers per SlowMS below which that is the period.
	sparseTimers = 8
	// sampleSlowTicks is the time over which that rate is measured, in multiples of SlowMS. Single ticks vary too much.
	sampleSlowTicks = 5
	// shortSlowTicks is the delay, in multiples of SlowMS, up to which a slow tick would lengthen it noticeably. Paced
	// catch-up, for example, would fall behind its rate.
	shortSlowTicks = 5
)

// timerTicker decides up to which time timers count as due.
type timerTicker struct {
	TickMS, SlowMS int64

	// dueMS is the time of the latest tick. Later timers stay in their wheels.
	dueMS int64
	// Timers up to hurryMS start a tick as soon as they are due.
	hurryMS int64
	// isSparse means that few timers fell due in the last sample. The current one began at sampleMS, and has sampled timers.
	isSparse          bool
	sampleMS, sampled int64
	// Timers up to shortMS do not wait for a slow tick.
	shortMS int64
}

// PeriodMS returns the current time between ticks.
func (t *timerTicker) PeriodMS() int64 {
	if t.isSparse {
		return t.SlowMS
	}
	return t.TickMS
}

// Hurry exempts the timers up to atMS from waiting for a tick.
func (t *timerTicker) Hurry(atMS int64) { t.hurryMS = max(t.hurryMS, atMS) }

// NoteDelay exempts a new timer from slow ticks if its delay is short, and from all ticks if it has none. It reports the latter.
func (t *timerTicker) NoteDelay(atMS, nowMS int64) (isImmediate bool) {
	if atMS-nowMS <= shortSlowTicks*t.SlowMS {
		t.shortMS = max(t.shortMS, atMS)
	}
	if isImmediate = atMS <= nowMS+1; isImmediate { // due times are rounded up
		t.Hurry(nowMS + 1)
	}
	return isImmediate
}

// TickOf returns the time of the tick that will notice a timer for atMS.
func (t *timerTicker) TickOf(atMS int64) int64 {
	period := t.PeriodMS()
	if atMS <= max(t.dueMS, t.hurryMS) || atMS-t.dueMS > idleTicks*t.TickMS {
		return atMS
	}
	if atMS <= t.shortMS {
		period = t.TickMS
	}
	return atMS + (period-atMS%period)%period
}

// DueMS returns the time up to which timers count as due.
func (t *timerTicker) DueMS(nowMS int64) int64 { return min(t.dueMS, nowMS) }

// Tick records a tick that has noticed the given number of timers, and chooses the period once the sample is long or large enough.
func (t *timerTicker) Tick(nowMS int64, noticed int) {
	lastMS := t.dueMS
	if t.dueMS = nowMS; nowMS <= lastMS {
		return
	}
	t.sampled += int64(noticed)
	if lengthMS := t.dueMS - t.sampleMS; lengthMS >= sampleSlowTicks*t.SlowMS || t.sampled >= sampleSlowTicks*sparseTimers {
		t.isSparse = t.sampled*t.SlowMS < sparseTimers*lengthMS
		t.sampled, t.sampleMS = 0, t.dueMS
	}
}
