package dispatch

import (
	"slices"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxPiggybacked bounds the commands that wait for the next entries.
const maxPiggybacked = 1024

// piggybacked holds commands that wait to share a commit with other work. Guarded by Dispatcher.mu.
type piggybacked struct {
	proposals []Proposal
	// until is when they are proposed even if there has been no other entry.
	until time.Time
	// expectedAt is when a plan last saw the create of a job to run now.
	expectedAt time.Time
}

func (p *piggybacked) take() (proposals []Proposal) {
	proposals, p.proposals = p.proposals, nil
	return proposals
}

// Piggyback proposes commands that are not urgent, such as the completions of an idle worker. If timers will fire within
// a tick, or a job to run now has arrived within Config.Tick, the commands wait for at most a tick for the next entries, and
// share their messages and syncs. Otherwise they are proposed at once. They never wait in a shard where they could free the permit of
// a limit, or if a workflow or a sequence is waiting for them.
func (d *Dispatcher) Piggyback(proposals []Proposal) {
	if !d.holdForTick(proposals, d.host.Now()) {
		d.host.ProposeAll(proposals)
	}
}

// holdForTick keeps the proposals for a later plan, and reports whether it did.
func (d *Dispatcher) holdForTick(proposals []Proposal, nowMS int64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := &d.piggybacked
	period := d.timers.period()
	firesSoon := func(sh *shard) bool {
		return sh.ready && (sh.timers.Due() > 0 || d.timers.tickOf(sh.timers.NextMS()) <= nowMS+period.Milliseconds())
	}
	isUrgent := func(one Proposal) bool {
		sh := d.shards.byID[one.Shard]
		return sh == nil || !sh.ready || sh.runsLimitedWork() || slices.ContainsFunc(one.Command.GetCompletions().GetItems(), sh.isAwaited)
	}
	now := d.cfg.Clock()
	commitsSoon := now.Sub(p.expectedAt) < d.cfg.Tick || slices.ContainsFunc(d.shards.led, firesSoon)
	if d.stopped || d.cfg.ClockStands || len(p.proposals)+len(proposals) > maxPiggybacked ||
		!commitsSoon || slices.ContainsFunc(proposals, isUrgent) {
		return false
	}
	if len(p.proposals) == 0 {
		p.until = now.Add(period)
		signal(d.wakePlanner)
	}
	p.proposals = append(p.proposals, proposals...)
	return true
}

// isAwaited reports whether a completion can start other work. The caller must hold the lock.
func (sh *shard) isAwaited(c *storagev1.Completion) bool { return sh.awaited[c.Fencing] }

// runsLimitedWork reports whether the shard has a lease in a queue with limits. The caller must hold the lock.
func (sh *shard) runsLimitedWork() bool {
	for name := range sh.limits.running.limits {
		if sh.limitsOf(name) != nil {
			return true
		}
	}
	return false
}

// takePiggybacked returns the waiting commands if there is a commit to share or their time is up.
func (pl *plan) takePiggybacked(hasCommit bool) []Proposal {
	p := &pl.d.piggybacked
	if rest := p.until.Sub(pl.now); len(p.proposals) > 0 && rest > 0 && !hasCommit {
		pl.wakeAfter(rest)
		return nil
	}
	return p.take()
}
