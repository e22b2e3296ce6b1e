package dispatch

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	sharding "github.com/carillon-scheduler/carillon/shard"
)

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
	timing.Alarm
	d      *Dispatcher
	number uint64
	nowMS  int64
	// next holds the commands that are queued for the next entry of each shard.
	next   map[uint32][]*storagev1.Command
	rounds []*round
	// expected holds the timers of jobs that those commands create.
	expected []expected
}

// plan makes one plan; see PlanEntries for next. It returns the commands to propose and how long to sleep afterwards.
func (d *Dispatcher) plan(now time.Time, next map[uint32][]*storagev1.Command) ([]sharding.Command, time.Duration) {
	nowMS, mayFire := d.host.Now(), d.host.MayFire()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.counts.Plans++
	d.timers.plannedMS = nowMS
	pl := &plan{d: d, number: d.counts.Plans, nowMS: nowMS, next: next, Alarm: timing.Alarm{Now: now, Sleep: math.MaxInt64}}
	if !mayFire {
		pl.WakeAfter(timing.GuardRecheck)
		proposals := pl.takePiggybacked(len(next) > 0)
		return proposals, pl.Sleep
	}
	d.ready.Loader.Reclaim(&pl.Alarm)
	d.polls.Prune(now)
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
		d.polls.PlanHints(&pl.Alarm)
	}
	proposals := pl.takePiggybacked(len(next)+len(pl.rounds) > 0)
	for _, r := range pl.rounds {
		proposals = append(proposals, d.proposals(r)...)
	}
	return proposals, pl.Sleep
}

// wakeAtMS makes the planner run again no later than the given time on Host.Now.
func (pl *plan) wakeAtMS(at int64) {
	if pl.d.cfg.ClockStands {
		return
	}
	if at == math.MaxInt64 || at-pl.nowMS > timing.MaxSleep.Milliseconds() {
		pl.WakeAfter(timing.MaxSleep)
		return
	}
	t := time.Duration(at-pl.nowMS) * time.Millisecond
	if t > timing.LongSleep {
		t -= (t / 50).Truncate(time.Millisecond)
	}
	pl.WakeAfter(t)
}

// checkShard updates a shard's throttled work, schedules a timer load if one is needed, and opens a
// round if there are leases to release.
func (pl *plan) checkShard(sh *shard) {
	d := pl.d
	if !sh.ready {
		return
	}
	pl.wakeAtMS(d.ready.Limiter.Reoffer(sh.index, pl.nowMS))
	if d.loader.requestTimers(sh, pl.nowMS) {
		signal(d.wakeLoader)
	} else if !sh.loadingTimers {
		pl.wakeAtMS(sh.timers.NextLoadMS())
	}
	pl.wakeAtMS(d.timers.ticker.TickOf(sh.timers.NextMS()))
	if sh.leases.HasReleases() {
		if r := pl.open(sh); r != nil {
			r.releases = sh.leases.BeginRelease(roundLimit)
			r.rows += len(r.releases)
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
		return sh.round.plan == pl.number && sh.round.rows < roundLimit && len(sh.round.claims) < commandLimit
	}
	return !pl.WaitsUntil(sh.backoffUntil)
}

// open returns the shard's round in this plan, creating it if necessary. It returns nil if the shard cannot have one.
func (pl *plan) open(sh *shard) *round {
	if !pl.canOpen(sh) {
		return nil
	}
	if sh.round == nil {
		pl.d.counts.Rounds++
		sh.round = &round{shard: sh, plan: pl.number, began: pl.Now}
		pl.rounds = append(pl.rounds, sh.round)
	}
	return sh.round
}

// claims assigns ready executions to the waiting polls.
func (pl *plan) claims() {
	d := pl.d
	if d.polls.CanMatch() {
		for _, sh := range d.shards.led {
			hasEntry := len(pl.next[sh.id]) > 0 || d.piggybacked.has(sh.id)
			sh.index.Access = ready.Access{IsOpen: pl.canOpen(sh), HasEntry: hasEntry, NowMS: pl.nowMS}
			if sh.round != nil {
				sh.index.Access.BusySince = sh.round.began
			}
		}
	}
	d.polls.Match(pl, &pl.Alarm)
	for _, r := range pl.rounds {
		for _, c := range r.claims {
			r.timers = c.AppendTimers(r.timers)
		}
	}
}

// HasOpenShard implements polls.Rounds.
func (pl *plan) HasOpenShard() bool { return slices.ContainsFunc(pl.d.shards.led, pl.canOpen) }

// Take implements polls.Rounds.
func (pl *plan) Take(p *polls.Poll, s ready.Slice, most, freeBytes int) (n, size int) {
	sh := pl.d.shards.byID[s.Shard()]
	r := pl.open(sh)
	c := r.claim(p)
	n, size = pl.d.ready.Picker.Take(&c.Claim, &s, min(most, roundLimit-r.rows), freeBytes)
	r.rows, c.picks, c.bytes = r.rows+n, c.picks+n, c.bytes+size
	access := &sh.index.Access
	access.IsOpen, access.HasEntry, access.BusySince = pl.canOpen(sh), true, r.began
	return n, size
}
