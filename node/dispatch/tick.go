package dispatch

import (
	"slices"
	"time"
)

// A commit has a fixed cost in messages, syncs and wake-ups that is many times the cost of one execution. Timers are therefore
// noticed in ticks: at most once in each Config.Tick, for all shards together, so that their rounds share one commit and one claim.
// Ticks are aligned to the clock, so the leaders on all nodes fire together.
//
// A timer on an idle node does not wait: the first one after idleTicks periods without a tick starts a tick at once.
// So does a timer that is already due when it is written, such as that of a job to run now, and a claim that does not wait.

// idleTicks is the number of periods without a tick after which a node counts as idle.
const idleTicks = 10

// ticker decides up to which time timers count as due. Guarded by Dispatcher.mu.
type ticker struct {
	// dueMS is the time of the latest tick. Later timers stay in their wheels.
	dueMS int64
	// Timers up to hurryMS start a tick as soon as they are due.
	hurryMS int64
}

// hurry exempts the timers up to atMS from waiting for a tick.
func (t *ticker) hurry(atMS int64) { t.hurryMS = max(t.hurryMS, atMS) }

// tickOf returns the time of the tick that will notice a timer for atMS. The caller must hold the lock.
func (ti *timerIndex) tickOf(atMS int64) int64 {
	t, period := &ti.ticker, ti.cfg.Tick.Milliseconds()
	if atMS <= max(t.dueMS, t.hurryMS) || atMS-t.dueMS > idleTicks*period {
		return atMS
	}
	return atMS + (period-atMS%period)%period
}

// noticeDue moves the timers of all loaded shards that the latest tick covers to their due counts. It starts a new tick first, if
// it is time for one. The caller must hold the lock.
func (ti *timerIndex) noticeDue(nowMS int64, now time.Time) {
	t := &ti.ticker
	if slices.ContainsFunc(ti.shards.led, func(sh *shard) bool { return sh.ready && ti.tickOf(sh.timers.next) <= nowMS }) {
		t.dueMS = nowMS
	}
	for _, sh := range ti.shards.led {
		if sh.ready {
			ti.countDue(sh, t.dueMS, now)
		}
	}
}
