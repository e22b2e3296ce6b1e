package dispatch

import (
	"slices"
	"time"
)

// A commit has a fixed cost in messages, syncs and wake-ups that is many times the cost of one execution. Timers are therefore
// noticed in ticks: at most once in each Config.Tick, for all shards together, so that their rounds share one commit and one claim.
// Ticks are aligned to the clock, so the leaders on all nodes fire together. If they find few timers, nearly all
// the cost is fixed, and they come only once in each Config.SlowTick.
//
// A timer on an idle node does not wait: the first one after idleTicks periods without a tick starts a tick at once.
// So does a timer that is already due when it is written, such as that of a job to run now, and a claim that does not wait.

const (
	// idleTicks is the number of periods without a tick after which a node counts as idle.
	idleTicks = 10
	// sparseTimers is the number of timers per Config.SlowTick below which that is the period.
	sparseTimers = 8
	// sampleSlowTicks is the time over which that rate is measured, in multiples of Config.SlowTick. Single ticks vary too much.
	sampleSlowTicks = 5
	// shortSlowTicks is the delay, in multiples of Config.SlowTick, up to which a slow tick would lengthen it noticeably. Paced
	// catch-up, for example, would fall behind its rate.
	shortSlowTicks = 5
)

// ticker decides up to which time timers count as due. Guarded by Dispatcher.mu.
type ticker struct {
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

// period returns the current time between ticks. The caller must hold the lock.
func (ti *timerIndex) period() time.Duration {
	if ti.ticker.isSparse {
		return ti.cfg.SlowTick
	}
	return ti.cfg.Tick
}

// hurry exempts the timers up to atMS from waiting for a tick.
func (t *ticker) hurry(atMS int64) { t.hurryMS = max(t.hurryMS, atMS) }

// noteDelay exempts a new timer from slow ticks if its delay is short, and from all ticks if it has none. It reports the latter.
// The caller must hold the lock.
func (ti *timerIndex) noteDelay(atMS, nowMS int64) (isImmediate bool) {
	if atMS-nowMS <= shortSlowTicks*ti.cfg.SlowTick.Milliseconds() {
		ti.ticker.shortMS = max(ti.ticker.shortMS, atMS)
	}
	if isImmediate = atMS <= nowMS+1; isImmediate { // due times are rounded up
		ti.ticker.hurry(nowMS + 1)
	}
	return isImmediate
}

// tickOf returns the time of the tick that will notice a timer for atMS. The caller must hold the lock.
func (ti *timerIndex) tickOf(atMS int64) int64 {
	t, period := &ti.ticker, ti.period().Milliseconds()
	if atMS <= max(t.dueMS, t.hurryMS) || atMS-t.dueMS > idleTicks*ti.cfg.Tick.Milliseconds() {
		return atMS
	}
	if atMS <= t.shortMS {
		period = ti.cfg.Tick.Milliseconds()
	}
	return atMS + (period-atMS%period)%period
}

// noticeDue moves the timers of all loaded shards that the latest tick covers to their due sets. It starts a new tick first, if
// it is time for one. The caller must hold the lock.
func (ti *timerIndex) noticeDue(nowMS int64, now time.Time) {
	t := &ti.ticker
	lastMS := t.dueMS
	if slices.ContainsFunc(ti.shards.led, func(sh *shard) bool { return sh.ready && ti.tickOf(sh.timers.NextMS()) <= nowMS }) {
		t.dueMS = nowMS
	}
	noticed := 0
	for _, sh := range ti.shards.led {
		if sh.ready {
			noticed += ti.notice(sh, nowMS, now)
		}
	}
	if t.dueMS > lastMS {
		t.measure(noticed, ti.cfg.SlowTick.Milliseconds())
	}
}

// measure adds a tick's timers to the sample, and updates isSparse once the sample is long or large enough.
func (t *ticker) measure(noticed int, slowMS int64) {
	t.sampled += int64(noticed)
	if lengthMS := t.dueMS - t.sampleMS; lengthMS >= sampleSlowTicks*slowMS || t.sampled >= sampleSlowTicks*sparseTimers {
		t.isSparse = t.sampled*slowMS < sparseTimers*lengthMS
		t.sampled, t.sampleMS = 0, t.dueMS
	}
}
