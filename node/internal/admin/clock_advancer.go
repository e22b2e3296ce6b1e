package admin

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// maxAdvanceDuration limits the real time that one AdvanceClock call takes. A call with a deadline stops advanceMargin before it.
	maxAdvanceDuration = 20 * time.Second
	advanceMargin      = 500 * time.Millisecond
	// exactSteps and stepCostMS define a token bucket that limits the number of steps of an advance. It starts with exactSteps
	// steps, and gains one for every stepCostMS of virtual time. While it has steps, each due time gets its own. When it is empty, a
	// step covers all due times until the next step is earned, so a million close due times take about a minute instead of an hour.
	exactSteps = 10_000
	stepCostMS = 5_000
)

// advancer moves a virtual clock forward from one due time to the next. It takes a step only after everything already due has
// fired, so each log entry is stamped with the time at which it was due. It makes no decisions about jobs: due times come from the
// stored timers, and the dispatcher fires them. Callers of setGoal and advance must hold the semaphore.
type advancer struct {
	clock *clock.Virtual
	// clockMoved wakes the parts that wait for a due time.
	clockMoved func()
	// idle reports whether those parts have finished their work, such as handing fired executions to waiting workers and computing
	// the next occurrences of cron jobs. nextMS is a lower bound on the next due time, or math.MaxInt64 if nothing is scheduled.
	idle func() (nextMS int64, idle bool, err error)
	// semaphore holds a token while an advance is in progress.
	semaphore chan struct{}
	// changed is notified when the node may have become idle.
	changed loop.Signal
	// mapReplaced returns a channel that is closed when the shard map changes. A node is not idle while its map has a sealed shard.
	mapReplaced func() <-chan struct{}
	// stopping is closed when the node stops.
	stopping <-chan struct{}
	// applied counts the log entries that all parts of the node have seen.
	applied atomic.Uint64
	// steps is guarded by semaphore.
	steps stepBudget
}

func newAdvancer(virtual *clock.Virtual) *advancer {
	return &advancer{
		clock: virtual, semaphore: make(chan struct{}, 1), changed: loop.NewSignal(), mapReplaced: func() <-chan struct{} { return nil },
	}
}

// waitUntilIdle waits until everything due has fired and all resulting work has finished, and returns the next due time.
func (a *advancer) waitUntilIdle(ctx context.Context) (nextMS int64, err error) {
	for {
		applied, mapReplaced := a.applied.Load(), a.mapReplaced()
		next, idle, err := a.idle()
		switch {
		case err != nil:
			return 0, err
		case a.applied.Load() != applied:
			continue // one part may have been checked before it saw the entry, and another one afterwards
		case idle && next > a.clock.Now():
			return next, nil
		}
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-a.stopping:
			return 0, &shard.Unavailable{Reason: "the node is stopping", RetryAfter: time.Second}
		case <-a.changed:
		case <-mapReplaced:
		}
	}
}

// setGoal sets the target time for the following calls of advance. Repeating the current goal resumes it with its remaining step
// budget. fired is the total number of occurrences that have become executions so far.
func (a *advancer) setGoal(toMS int64, fired uint64) {
	if a.steps.goalMS != toMS {
		a.steps = stepBudget{goalMS: toMS, atMS: a.clock.Now(), creditMS: exactSteps * stepCostMS, reported: fired}
	}
}

// advance moves the clock to the goal and waits until everything due by then has fired. It returns ctx's error if ctx ends first.
func (a *advancer) advance(ctx context.Context) error {
	for {
		next, err := a.waitUntilIdle(ctx)
		if err != nil {
			return err
		}
		if a.clock.Now() >= a.steps.goalMS {
			return nil
		}
		a.clock.Set(a.steps.next(next))
		a.clockMoved()
	}
}

// stepBudget tracks the progress of an advance towards one goal, and chooses the size of its steps. See exactSteps.
type stepBudget struct {
	goalMS int64
	// atMS is the time that the last step reached. creditMS is the content of the token bucket; a step costs stepCostMS.
	atMS, creditMS int64
	// reported is the total number of fired occurrences at the time of the last response, or when the goal was set.
	reported uint64
}

// next takes one step and returns the time that it reaches, given that the next due time is dueMS.
func (s *stepBudget) next(dueMS int64) int64 {
	to := min(dueMS, s.goalMS)
	s.creditMS = min(exactSteps*stepCostMS, s.creditMS+to-s.atMS) - stepCostMS
	if s.creditMS < 0 {
		to = min(to-s.creditMS, s.goalMS)
		s.creditMS = 0
	}
	s.atMS = to
	return to
}
