package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// timePerRow stretches the interval between verifications, so that a node checks at most 10,000 of its rows per second on average.
	timePerRow = 100 * time.Microsecond
	// A shard is overdue after overdueIntervals intervals without a complete verification, but not before minOverdue.
	overdueIntervals = 3
	minOverdue       = 10 * time.Minute
	// An incomplete verification is repeated after minRetryDelay. A long one waits longer, so that repeating all of a leader's shards
	// takes one part in retryFactor of the time.
	minRetryDelay = time.Minute
	retryFactor   = 10
	// maxClockError is how far in the future a recorded time may be before the shard is verified again to replace it.
	maxClockError = time.Minute
	// periodicTick is how often the schedule is consulted.
	periodicTick = time.Second
)

// verifySchedule says, at one instant, when the shards that a node leads are to be verified.
type verifySchedule struct {
	records records
	led     []uint32
	// interval is the time between two verifications of a shard, or 0 if there are no periodic ones.
	interval time.Duration
	// started is used as the creation time of a record that does not exist yet.
	started, now time.Time
}

// scheduleOf sizes the interval by the rows of all replicas on this node, because each of them is checked here whichever node leads it.
func (h *History) scheduleOf(all records, hosted, led []uint32) verifySchedule {
	s := verifySchedule{records: all, led: led, started: h.started, now: time.Now()}
	if h.cfg.Every > 0 {
		for _, shard := range hosted {
			s.interval += time.Duration(all[shard].GetRows()) * timePerRow
		}
		s.interval = max(s.interval, h.cfg.Every)
	}
	return s
}

// age returns the time since a shard's last complete verification or, if there was none, since its record was created.
func (s verifySchedule) age(shard uint32) time.Duration {
	r := s.records[shard]
	return s.since(cmp.Or(r.GetCompletedMs(), r.GetCreatedMs(), s.started.UnixMilli()))
}

// since returns the time since a recorded instant. One in the future came from a wrong clock, and counts as an interval ago.
func (s verifySchedule) since(ms int64) time.Duration {
	if elapsed := s.now.Sub(time.UnixMilli(ms)); elapsed >= -maxClockError {
		return elapsed
	}
	return s.interval
}

func (s verifySchedule) overdueAfter() time.Duration {
	return max(overdueIntervals*s.interval, minOverdue)
}

func (s verifySchedule) isOverdue(shard uint32) bool {
	return s.interval > 0 && s.age(shard) > s.overdueAfter()
}

// isDue reports whether to verify a shard now. idle is the time since this node began its last routine verification. Unlike
// retries, those keep a distance from each other, so that shards that were created together do not stay due together.
func (s verifySchedule) isDue(shard uint32, idle time.Duration) bool {
	leading := time.Duration(len(s.led))
	if r := s.records[shard]; r.GetIncompleteMs() != 0 {
		delay := max(minRetryDelay, retryFactor*leading*time.Duration(r.IncompleteDurationMs)*time.Millisecond)
		return s.since(r.IncompleteMs) >= min(delay, s.interval)
	}
	return s.isOverdue(shard) || s.age(shard) >= s.interval && idle >= s.interval/(2*leading)
}

// next returns the due shard whose last attempt is the oldest, so that a shard that keeps failing cannot starve the others.
func (s verifySchedule) next(idle time.Duration) (next uint32, ok bool) {
	var longest time.Duration
	for _, shard := range s.led {
		waited := s.age(shard)
		if ms := s.records[shard].GetIncompleteMs(); ms != 0 {
			waited = s.since(ms)
		}
		if s.isDue(shard, idle) && (!ok || waited > longest) {
			next, longest, ok = shard, waited, true
		}
	}
	return next, ok
}

// verifyPeriodically calls verify for one due shard after another, until ctx ends. verify must note its outcome.
func (h *History) verifyPeriodically(ctx context.Context, verify func(shard uint32)) {
	var began time.Time
	for h.cfg.Every > 0 && loop.NextTick(ctx, periodicTick) {
		hosted, led := h.cfg.Replicas()
		s := h.scheduleOf(h.current(), hosted, led)
		shard, ok := s.next(time.Since(began))
		if !ok {
			continue
		}
		if s.records[shard].GetIncompleteMs() == 0 {
			began = time.Now()
		}
		verify(shard)
	}
}
