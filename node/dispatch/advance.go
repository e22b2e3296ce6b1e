package dispatch

import (
	"bytes"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// advance plans to fire those of a shard's due timers that no claim has picked and that may not wait for one. It joins even a full round,
// or the claims of a backlog could delay lease expiries indefinitely.
func (pl *plan) advance(sh *shard) {
	r := sh.round
	if hasRound := r != nil && r.plan == pl.number; sh.timers.Due() == 0 || !hasRound && !pl.canOpen(sh) {
		return
	}
	s := sh.timers.Select(pl.Now, pl.d.cfg.Grace, roundLimit, func(queue string) timers.Demand { return pl.d.demandOf(queue, pl.Now) })
	if pl.WakeAfter(s.Sleep); s.Postponed > 0 {
		pl.d.counts.Congested++
	}
	// The state machine has to know of a backlog, or it would count its jobs as missed.
	waited := s.Postponed
	if pl.d.busy && !pl.d.cfg.ClockStands {
		waited = max(waited, sh.timers.Lag(pl.nowMS, pl.Now))
	}
	defers := waited >= timing.Overdue && pl.Now.Sub(sh.deferredAt) >= timing.Overdue
	if len(s.Fire) == 0 && !defers {
		return
	}
	if r == nil {
		r = pl.open(sh)
	}
	if defers {
		sh.deferredAt = pl.Now
	}
	r.timers = append(r.timers, s.Fire...)
	r.advance = &storagev1.Advance{Limit: uint32(max(1, len(s.Fire))), Defers: defers}
	// Without names, the oldest timers fire. That is cheaper, and the same if none is to remain.
	if defers || len(r.timers) < sh.timers.Due() {
		for _, t := range s.Fire {
			r.advance.Timers = append(r.advance.Timers, bytes.Clone(sh.timers.Key(t)))
		}
	}
}

// demandOf says what a queue's due jobs are waiting for. On a manual clock, a node is never saturated.
func (d *Dispatcher) demandOf(queue string, now time.Time) timers.Demand {
	demand := d.polls.DemandOf(queue, d.busy, now)
	if d.cfg.ClockStands {
		return min(demand, timers.HasWorkers)
	}
	return demand
}

// advanceDone handles the result of an advance. Its effects have already reported the timers that fired.
func (d *Dispatcher) advanceDone(r *round, result result.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refused(r, &result, err)
	d.finishOne(r, &result)
}

// keepUnfired deals with the timers that a finished round was meant to fire and did not.
func (d *Dispatcher) keepUnfired(r *round) {
	sh := r.shard
	if sh.dropped {
		return
	}
	defer sh.index.SyncDue()
	for _, t := range r.timers {
		switch atMS, isDue := sh.timers.DueAt(t); {
		case !isDue:
		case atMS < sh.lowWaterMS: // its row has been damaged
			sh.timers.Remove(t)
		case atMS > d.host.Now(): // the clock has gone back
			sh.timers.Reschedule(t)
		case r.fired == 0 && !sh.backoffUntil.After(r.began):
			sh.backoffUntil = d.cfg.Clock().Add(timing.EarlyBackoff)
		}
	}
}
