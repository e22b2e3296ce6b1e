package dispatch

import (
	"context"
	"math"
	"slices"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// longSleep is the duration above which the planner wakes slightly early, so that clock slewing during the sleep does
// not make a timer late.
const longSleep = 100 * time.Millisecond

// runPlanner makes a plan whenever it is woken or its sleep ends.
func (d *Dispatcher) runPlanner(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		timer.Reset(d.Plan())
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.wakePlanner:
		case <-timer.C:
		}
	}
}

// plan is one pass of the planner over the due timers, ready executions and waiting polls. Its methods run with
// Dispatcher.mu held. A shard is open to the plan if canOpen returns true for it.
type plan struct {
	d      *Dispatcher
	number uint64
	nowMS  int64
	now    time.Time
	// next holds the commands that are queued for the next entry of each shard.
	next   map[uint32][]*storagev1.Command
	rounds []*round
	// expected holds the timers of jobs that those commands create.
	expected []expected
	// sleep is how long the planner may sleep afterwards, unless it is woken.
	sleep time.Duration
}

// plan makes one plan; see PlanEntries for next. It returns the commands to propose and how long to sleep afterwards.
func (d *Dispatcher) plan(now time.Time, next map[uint32][]*storagev1.Command) ([]Proposal, time.Duration) {
	nowMS, mayFire := d.host.Now(), d.host.MayFire()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.counts.Plans++
	d.timers.plannedMS = nowMS
	pl := &plan{d: d, number: d.counts.Plans, nowMS: nowMS, now: now, next: next, sleep: math.MaxInt64}
	pl.interest()
	if !mayFire {
		pl.wakeAfter(guardRecheck)
		proposals := pl.takePiggybacked(len(next) > 0)
		return proposals, pl.sleep
	}
	if len(d.ready.toLoad) > 0 && d.budget.full() {
		signal(d.wakeLoader) // a queue may have lost its workers, so that its memory can be reclaimed
		pl.wakeAfter(retireEvery)
	}
	if wait, stalled := d.ready.moveWindows(now); stalled {
		pl.wakeAfter(wait)
	}
	d.queues.releaseIdle(now)
	d.timers.noticeDue(nowMS, now)
	for _, sh := range d.shards.led {
		pl.expect(sh, next[sh.id])
		pl.checkShard(sh)
	}
	if !d.stopped {
		pl.claims()
		for _, sh := range d.shards.led {
			pl.advance(sh)
		}
		pl.forgetExpected()
		pl.hints()
	}
	proposals := pl.takePiggybacked(len(next)+len(pl.rounds) > 0)
	for _, r := range pl.rounds {
		proposals = append(proposals, d.proposals(r)...)
	}
	return proposals, pl.sleep
}

// wakeAfter makes the planner run again after at most t.
func (pl *plan) wakeAfter(t time.Duration) { pl.sleep = min(pl.sleep, max(t, 0)) }

// wakeAtMS makes the planner run again no later than the given time on Host.Now.
func (pl *plan) wakeAtMS(at int64) {
	if pl.d.cfg.ClockStands {
		return
	}
	if at == math.MaxInt64 || at-pl.nowMS > int64(time.Hour/time.Millisecond) {
		pl.wakeAfter(time.Hour)
		return
	}
	t := time.Duration(at-pl.nowMS) * time.Millisecond
	if t > longSleep {
		t -= (t / 50).Truncate(time.Millisecond)
	}
	pl.wakeAfter(t)
}

// checkShard updates a shard's throttled work, schedules a timer load if one is needed, and opens a
// round if there are leases to release.
func (pl *plan) checkShard(sh *shard) {
	d := pl.d
	if !sh.ready {
		return
	}
	pl.reoffer(sh)
	if d.loader.requestTimers(sh, pl.nowMS) {
		signal(d.wakeLoader)
	} else if !sh.loadingTimers {
		pl.wakeAtMS(sh.timers.NextLoadMS())
	}
	pl.wakeAtMS(d.timers.tickOf(sh.timers.NextMS()))
	if len(sh.releases) > 0 {
		if r := pl.open(sh); r != nil {
			n := min(len(sh.releases), roundLimit)
			r.releases, sh.releases = sh.releases[:n:n], sh.releases[n:]
			r.rows += n
		}
	}
}

// canOpen reports whether this plan can add work to the shard. Either the plan has already opened a round there that is
// not full, or the shard has no round in flight and is not backing off.
func (pl *plan) canOpen(sh *shard) bool {
	if !sh.ready {
		return false
	}
	if sh.round != nil {
		return sh.round.plan == pl.number && sh.round.rows < roundLimit && sh.round.commands < commandLimit
	}
	if rest := sh.backoffUntil.Sub(pl.now); rest > 0 {
		pl.wakeAfter(rest)
		return false
	}
	return true
}

// hasEntry reports whether a shard gets a log entry whatever the plan does.
func (pl *plan) hasEntry(sh *shard) bool {
	return len(pl.next[sh.id]) > 0 ||
		slices.ContainsFunc(pl.d.piggybacked.proposals, func(p Proposal) bool { return p.Shard == sh.id })
}

// open returns the shard's round in this plan, creating it if necessary. It returns nil if the shard cannot have one.
func (pl *plan) open(sh *shard) *round {
	if !pl.canOpen(sh) {
		return nil
	}
	if sh.round == nil {
		pl.d.counts.Rounds++
		sh.round = &round{shard: sh, plan: pl.number, began: pl.now}
		pl.rounds = append(pl.rounds, sh.round)
	}
	return sh.round
}
