package dispatch

import (
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/wheel"
)

// maxTimersPerShard bounds a wheel's size, and with it the work done in one critical section.
const maxTimersPerShard = 65_536

// smallWheel is the capacity up to which a wheel is never trimmed.
const smallWheel = 4096

// timerIndex maintains the timing wheel and the due counts of each shard (shard.timers), and divides Config.MaxTimers
// among the shards. Guarded by Dispatcher.mu.
type timerIndex struct {
	cfg      *Config
	shards   *shardSet
	queues   *queueTable
	interest *interestTable

	// plannedMS is Host.Now at the last plan.
	plannedMS int64
	ticker    ticker
}

// timers caches a shard's timers within the horizon. It tells the planner when to propose an advance and how many
// executions of each queue to expect. It may contain deleted or duplicate timers, which only cost an advance that fires
// nothing. The invariant is that for every stored timer that is due, it has an entry at or before that timer's time.
// Guarded by Dispatcher.mu.
type timers struct {
	// wheel holds the queue of each timer, or nil for a timer that makes no execution ready.
	wheel   *wheel.Wheel[*queue]
	repeats repeats
	// next is a lower bound on the wheel's earliest time, or math.MaxInt64 if the wheel is empty.
	next int64
	// Every timer up to loadedUntil is in the wheel or has already fallen due. cut means that the wheel filled up
	// before the horizon.
	loadedUntil int64
	cut         bool
	// resume is the key at which the last load was cut, which may be among the timers for loadedUntil.
	resume []byte
	// reloadAt is when to load the next half of the horizon, unless cut is set.
	reloadAt int64
	// loading means that a timer load is queued or running.
	loading bool

	// due counts, by queue, the timers that have left the wheel but that no advance has fired yet. dueAt maps a queue
	// to its index in due. other counts such timers without a queue, and total counts all.
	due   []dueCount
	dueAt map[*queue]int
	other int
	total int
	// oldestMS estimates the time of the oldest due timer. Each advance corrects it.
	oldestMS int64
	// since is an upper bound on when the oldest due timer was noticed.
	since time.Time
	// moreDue means that the last advance left due timers that are not counted here.
	moreDue bool
	// recheck means that the last advance fired fewer timers than were counted. If the next one does too, the rest are
	// dropped.
	recheck bool
}

type dueCount struct {
	queue *queue
	n     int
}

// timerLimit is how many timers each shard may hold. The caller must hold the lock.
func (ti *timerIndex) timerLimit() int {
	return max(64, min(ti.cfg.MaxTimers/max(1, len(ti.shards.led)), maxTimersPerShard))
}

// addTimers adds the timers that fall within the loaded range, and reports whether one of them is now the earliest.
// The caller must hold the lock.
func (ti *timerIndex) addTimers(sh *shard, refs []fsm.TimerRef) (earlier bool) {
	t := &sh.timers
	for i := range refs {
		at := refs[i].AtMS
		if at > t.loadedUntil {
			continue
		}
		var q *queue
		if refs[i].Queue != "" {
			q = ti.queues.acquire(refs[i].Queue)
			if size := refs[i].LeaseBytes; size > 0 {
				q.timerSizes.add(size, max(at, ti.plannedMS))
			}
		}
		if t.repeats.absorb(at, q) {
			continue
		}
		t.wheel.Add(at, q)
		if at < t.next {
			t.next, earlier = at, true
		}
		if t.wheel.Len() > ti.timerLimit() {
			ti.shrinkTimers(sh)
		}
	}
	return earlier
}

// shrinkTimers drops the later half of a full wheel, to be reloaded as the wheel empties. Its cost is amortized over
// the additions that filled that half. The caller must hold the lock.
func (ti *timerIndex) shrinkTimers(sh *shard) {
	t := &sh.timers
	full, keep, last := t.wheel, ti.timerLimit()/2, t.loadedUntil
	t.wheel = wheel.New[*queue](t.next)
	full.Advance(math.MaxInt64, func(at int64, q *queue) {
		if t.wheel.Len() == keep {
			ti.queues.unref(q, t.repeats.take(at, q))
			return
		}
		t.wheel.Add(at, q)
		last = at
	})
	t.loadedUntil, t.cut = min(t.loadedUntil, last), true
}

// countDue moves the timers that are due at nowMS from the wheel to the due counts. The caller must hold the lock.
func (ti *timerIndex) countDue(sh *shard, nowMS int64, now time.Time) {
	t := &sh.timers
	if t.next > nowMS {
		return
	}
	if t.total == 0 {
		t.since = now
	}
	t.wheel.Advance(nowMS, func(at int64, q *queue) {
		t.count(at, q, t.repeats.take(at, q))
		if q != nil {
			ti.interest.markChanged(q)
		}
	})
	t.trim(nowMS)
	t.next = math.MaxInt64
	if at, ok := t.wheel.Next(); ok {
		t.next = at
	}
}

// trim reallocates a wheel that is nearly empty, so that the node does not keep the memory of its busiest minute. Its
// cost is amortized over the timers that have left. The caller must hold the lock.
func (t *timers) trim(nowMS int64) {
	if large := t.wheel; large.Cap() > smallWheel && large.Len() < large.Cap()/8 {
		t.wheel = wheel.New[*queue](nowMS)
		large.Advance(math.MaxInt64, func(at int64, q *queue) { t.wheel.Add(at, q) })
	}
}

// count adds n due timers, which keep their references to the queue. The caller must hold the lock.
func (t *timers) count(atMS int64, q *queue, n int) {
	if t.total == 0 && !t.moreDue || atMS < t.oldestMS {
		t.oldestMS = atMS
	}
	t.total += n
	if q == nil {
		t.other += n
		return
	}
	q.due += n
	at, ok := t.dueAt[q]
	if !ok {
		at = len(t.due)
		t.due, t.dueAt[q] = append(t.due, dueCount{queue: q}), at
	}
	t.due[at].n += n
}

// removeDue subtracts n timers from the due counts. It starts with the queues in leased, and takes the rest from any
// queue, because an advance does not report the queues of the other timers. The caller must hold the lock.
func (ti *timerIndex) removeDue(t *timers, n int, leased map[string]int) {
	for i := range t.due {
		taken := min(n, t.due[i].n, leased[t.due[i].queue.name])
		ti.uncount(t, i, taken)
		n -= taken
	}
	for i := range t.due {
		taken := min(n, t.due[i].n)
		ti.uncount(t, i, taken)
		n -= taken
	}
	taken := min(n, t.other)
	t.other -= taken
	t.total -= taken
	kept := t.due[:0]
	for _, c := range t.due {
		if c.n == 0 {
			delete(t.dueAt, c.queue)
			continue
		}
		t.dueAt[c.queue] = len(kept)
		kept = append(kept, c)
	}
	clear(t.due[len(kept):])
	t.due = kept
}

func (ti *timerIndex) uncount(t *timers, i, n int) {
	c := &t.due[i]
	c.n -= n
	t.total -= n
	c.queue.due -= n
	ti.queues.unref(c.queue, n)
}

// dropTimers empties a shard's timers and drops their references to queues. The caller must hold the lock.
func (ti *timerIndex) dropTimers(sh *shard) {
	t := &sh.timers
	ti.removeDue(t, t.total, nil)
	t.wheel.Advance(math.MaxInt64, func(at int64, q *queue) { ti.queues.unref(q, t.repeats.take(at, q)) })
	t.next = math.MaxInt64
}

// needsTimers reports whether more timers should be loaded now. The caller must hold the lock.
func (ti *timerIndex) needsTimers(sh *shard, nowMS int64) bool {
	t := &sh.timers
	if t.loading || !sh.ready {
		return false
	}
	if t.cut {
		// Due and repeated timers use no memory. Their bound only limits how far the loader reads ahead. Deferred timers are a backlog,
		// which is counted in full.
		ahead := t.repeats.total
		if !sh.deferral.isActive() {
			ahead += t.total
		}
		return t.wheel.Len() <= ti.timerLimit()/4 && ahead <= ti.cfg.MaxTimers/len(ti.shards.led)
	}
	return nowMS >= t.reloadAt
}

// age returns how long the oldest due timer has been due, or 0 if there is none.
func (t *timers) age(nowMS int64) time.Duration {
	if t.total == 0 && !t.moreDue {
		return 0
	}
	return time.Duration(nowMS-t.oldestMS) * time.Millisecond
}

// noteOldest corrects oldestMS after an advance that fired the oldest timers. The caller must hold the lock.
func (ti *timerIndex) noteOldest(t *timers, result *fsm.Result) {
	t.oldestMS = ti.ticker.dueMS
	if result.MoreDue {
		t.oldestMS = result.NextDueMS
	}
}

// advanced updates the due counts with the result of an advance. proposed is when it was planned, and before is the
// number of due timers at that time. Timers that remain because they wait for the next tick are in the wheel. The caller must hold the lock.
func (ti *timerIndex) advanced(sh *shard, result *fsm.Result, before int, proposed time.Time) {
	t := &sh.timers
	ti.removeDue(t, min(before, result.Fired), countByQueue(result.Leases))
	if result.Fired >= before {
		t.since = proposed
	}
	ti.noteOldest(t, result)
	switch {
	case result.MoreDue && (result.NextDueMS <= ti.ticker.dueMS || result.NextDueMS < t.next):
		t.moreDue, t.recheck = true, false
	case result.Fired >= before:
		t.moreDue, t.recheck = false, false
	case t.recheck || ti.cfg.ClockStands:
		// Storage has no due timers, so the remaining counts were for deleted ones.
		ti.removeDue(t, before-result.Fired, nil)
		t.moreDue, t.recheck = false, false
	default:
		// Either the timers were deleted, or the entry's timestamp was slightly behind the clock that counted them. Try
		// once more.
		t.moreDue, t.recheck = false, true
		sh.backoffUntil = ti.cfg.Clock().Add(2 * time.Millisecond)
	}
}
