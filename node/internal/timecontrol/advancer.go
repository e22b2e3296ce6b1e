package timecontrol

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/rpc"
)

const (
	// advanceFor bounds one AdvanceClock; one that has a deadline returns advanceMargin before it.
	advanceFor    = 20 * time.Second
	advanceMargin = 500 * time.Millisecond
	// exactSteps is how many due instants on the way to a goal get a step of their own, however close together they are.
	// Each stepCostMS that the clock passes pays for one more. Without one left, a step takes in what is due until the next
	// is paid for: a million instants are worth a minute, not an hour.
	exactSteps = 10_000
	stepCostMS = 5_000
)

// advancer moves a virtual clock ahead: from due instant to due instant, each when everything due by then has fired, so that
// what happens in the log is stamped with the instant at which it was due. It decides nothing about jobs: what is due is read
// off the rows, and fired by the dispatcher.
type advancer struct {
	clock *clock.Virtual
	// clockMoved tells those who wait for an instant that the clock has moved. quiet says that they have done what there was to do,
	// such as to hand what has fired to workers that wait for it, or to find when a cron job fires next, and when something is
	// due next, math.MaxInt64 if nothing is. Nothing may be due there any more, but nothing is due before.
	clockMoved func()
	idle       func() (nextMS int64, idle bool, err error)
	// busy holds a token while somebody advances.
	busy chan struct{}
	// changed is poked when quiet may have become true.
	changed loop.Signal
	// stopping is closed when the node stops.
	stopping <-chan struct{}
	// applied counts the entries that everybody has been told of.
	applied atomic.Uint64
	// steps belongs to who holds one.
	steps stepping
}

func newAdvancer(virtual *clock.Virtual) *advancer {
	return &advancer{clock: virtual, busy: make(chan struct{}, 1), changed: loop.NewSignal()}
}

// settled returns when everything that is due has fired and nothing that comes of it is under way, with the instant of what is
// due next.
func (a *advancer) settled(ctx context.Context) (nextMS int64, err error) {
	for {
		applied := a.applied.Load()
		next, idle, err := a.idle()
		switch {
		case err != nil:
			return 0, err
		case a.applied.Load() != applied:
			continue // busy may have been found quiet before it was told of the entry, another one after.
		case idle && next > a.clock.Now():
			return next, nil
		}
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-a.stopping:
			return 0, &rpc.Unavailable{Reason: "the node is stopping", RetryAfter: time.Second}
		case <-a.changed:
		}
	}
}

// aim sets the goal of the calls of advance that follow. One that stands already is gone on with. fired is how many
// occurrences have become executions so far.
func (a *advancer) aim(toMS int64, fired uint64) {
	if a.steps.goalMS != toMS {
		a.steps = stepping{goalMS: toMS, atMS: a.clock.Now(), creditMS: exactSteps * stepCostMS, reported: fired}
	}
}

// advance moves the clock to the goal and returns when everything due by then has fired, or with ctx's error.
func (a *advancer) advance(ctx context.Context) error {
	for {
		next, err := a.settled(ctx)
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

// stepping says how far the steps on the way to a goal go.
type stepping struct {
	goalMS int64
	// atMS is where the last one went, creditMS what is left to pay the next ones with.
	atMS, creditMS int64
	// reported is how many occurrences had become executions when that was last told.
	reported uint64
}

// next is where the next step goes when something is due at dueMS.
func (s *stepping) next(dueMS int64) int64 {
	to := min(dueMS, s.goalMS)
	s.creditMS = min(exactSteps*stepCostMS, s.creditMS+to-s.atMS) - stepCostMS
	if s.creditMS < 0 {
		to = min(to-s.creditMS, s.goalMS)
		s.creditMS = 0
	}
	s.atMS = to
	return to
}
