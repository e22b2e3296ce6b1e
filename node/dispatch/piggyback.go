package dispatch

import (
	"slices"
	"time"
)

// maxPiggybacked bounds the commands that wait for the next rounds.
const maxPiggybacked = 1024

// piggybacked holds commands that wait to share a commit with the planner's next rounds. Guarded by Dispatcher.mu.
type piggybacked struct {
	proposals []Proposal
	// until is when they are proposed even if there has been no round.
	until time.Time
}

// Piggyback proposes commands that are not urgent, such as the completions of an idle worker. If timers will fire within
// Config.Tick, the commands wait that long at most for the next rounds, and share their log entries, messages and syncs.
// Otherwise they are proposed at once. They never wait in a shard where they could free the permit of a limit.
func (d *Dispatcher) Piggyback(proposals []Proposal) {
	if d.holdForTick(proposals, d.host.Now()) {
		signal(d.wakePlanner)
		return
	}
	d.host.ProposeAll(proposals)
}

// holdForTick keeps the proposals for a later plan, and reports whether it did.
func (d *Dispatcher) holdForTick(proposals []Proposal, nowMS int64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := &d.piggybacked
	firesSoon := func(sh *shard) bool {
		return sh.ready && (sh.timers.total > 0 || d.timers.tickOf(sh.timers.next) <= nowMS+d.cfg.Tick.Milliseconds())
	}
	isUrgent := func(one Proposal) bool {
		sh := d.shards.byID[one.Shard]
		return sh == nil || !sh.ready || sh.runsLimitedWork()
	}
	if d.stopped || d.cfg.ClockStands || len(p.proposals)+len(proposals) > maxPiggybacked ||
		!slices.ContainsFunc(d.shards.led, firesSoon) || slices.ContainsFunc(proposals, isUrgent) {
		return false
	}
	if len(p.proposals) == 0 {
		p.until = d.cfg.Clock().Add(d.cfg.Tick)
	}
	p.proposals = append(p.proposals, proposals...)
	return true
}

// runsLimitedWork reports whether the shard has a lease in a queue with limits. The caller must hold the lock.
func (sh *shard) runsLimitedWork() bool {
	for name := range sh.limits.running.limits {
		if sh.limitsOf(name) != nil {
			return true
		}
	}
	return false
}

// takePiggybacked returns the waiting commands if this plan has rounds or their time is up.
func (pl *plan) takePiggybacked() []Proposal {
	p := &pl.d.piggybacked
	if rest := p.until.Sub(pl.now); len(p.proposals) > 0 && rest > 0 && len(pl.rounds) == 0 && !pl.d.stopped {
		pl.wakeAfter(rest)
		return nil
	}
	proposals := p.proposals
	p.proposals = nil
	return proposals
}
