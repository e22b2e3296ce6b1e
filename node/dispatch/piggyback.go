package dispatch

import (
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	sharding "github.com/carillon-scheduler/carillon/shard"
)

// maxPiggybacked bounds the commands that wait for the next entries.
const maxPiggybacked = 1024

// piggybacked holds commands that wait to share a commit with other work.
type piggybacked struct {
	proposals []sharding.Command
	// until is when they are proposed even if there has been no other entry.
	until time.Time
	// expectedAt is when a plan last saw the create of a job to run now.
	expectedAt time.Time
}

func (p *piggybacked) has(shard uint32) bool {
	return slices.ContainsFunc(p.proposals, func(one sharding.Command) bool { return one.Shard == shard })
}

func (p *piggybacked) take() (proposals []sharding.Command) {
	proposals, p.proposals = p.proposals, nil
	return proposals
}

// Piggyback proposes commands that are not urgent, such as the completions of an idle worker. If timers will fire within
// a tick, or a job to run now has arrived within Config.Tick, the commands wait for at most a tick for the next entries, and
// share their messages and syncs. Otherwise they are proposed at once. They never wait in a shard where they could free the permit of
// a limit or where a caller may be waiting for a result (see NoteRead), or if a workflow, a sequence or a parent is waiting for them.
func (d *Dispatcher) Piggyback(proposals []sharding.Command) {
	if !d.holdForTick(proposals, d.host.Now()) {
		d.host.ProposeAll(proposals)
	}
}

// NoteRead reports a linearizable read of a shard, on any node. Calls that wait for a result make such reads regularly, so the shard's
// waiting commands are proposed now, and new ones do not wait while the reads continue. It does not block.
func (d *Dispatcher) NoteRead(shardID uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := d.shards.byID[shardID]
	if sh == nil {
		return
	}
	sh.readAt = d.cfg.Clock()
	if d.piggybacked.has(shardID) {
		d.piggybacked.until = sh.readAt
		signal(d.wakePlanner)
	}
}

// holdForTick keeps the proposals for a later plan, and reports whether it did.
func (d *Dispatcher) holdForTick(proposals []sharding.Command, nowMS int64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := &d.piggybacked
	period := time.Duration(d.timers.ticker.PeriodMS()) * time.Millisecond
	firesSoon := func(sh *shard) bool {
		return sh.ready && (sh.timers.Due() > 0 || d.timers.ticker.TickOf(sh.timers.NextMS()) <= nowMS+period.Milliseconds())
	}
	now := d.cfg.Clock()
	isUrgent := func(one sharding.Command) bool {
		sh := d.shards.byID[one.Shard]
		return sh == nil || !sh.ready || sh.permits.RunsLimitedWork() || now.Sub(sh.readAt) < timing.ReaderMemory ||
			slices.ContainsFunc(one.Command.GetCompletions().GetItems(), sh.leases.IsAwaited)
	}
	commitsSoon := now.Sub(p.expectedAt) < d.cfg.Tick || slices.ContainsFunc(d.shards.led, firesSoon)
	return !d.cfg.ClockStands && commitsSoon && !slices.ContainsFunc(proposals, isUrgent) && d.hold(proposals, now.Add(period))
}

// hold keeps the proposals if there is room, and reports whether it did. The first ones set the deadline.
func (d *Dispatcher) hold(proposals []sharding.Command, until time.Time) bool {
	p := &d.piggybacked
	if d.stopped || len(p.proposals)+len(proposals) > maxPiggybacked {
		return false
	}
	if len(p.proposals) == 0 {
		p.until = until
		signal(d.wakePlanner)
	}
	p.proposals = append(p.proposals, proposals...)
	return true
}

// takePiggybacked returns the waiting commands if there is a commit to share or their time is up.
func (pl *plan) takePiggybacked(hasCommit bool) []sharding.Command {
	p := &pl.d.piggybacked
	if len(p.proposals) > 0 && !hasCommit && pl.WaitsUntil(p.until) {
		return nil
	}
	return p.take()
}

// HoldForPoll is Piggyback for commands that arrive together with a non-blocking poll. They wait for the entry that serves the poll,
// even on an idle node, where proposing them first would make the poll wait for a second commit. The caller must call release when the
// poll has ended, which proposes them if no entry has taken them.
func (d *Dispatcher) HoldForPoll(proposals []sharding.Command) (release func()) {
	if !d.holdForPoll(proposals) {
		d.propose(proposals)
		return func() {}
	}
	return func() {
		var waiting []sharding.Command
		d.mu.Lock()
		if slices.ContainsFunc(d.piggybacked.proposals, func(p sharding.Command) bool { return p.Command == proposals[0].Command }) {
			waiting = d.piggybacked.take()
		}
		d.mu.Unlock()
		d.propose(waiting)
	}
}

func (d *Dispatcher) holdForPoll(proposals []sharding.Command) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	isNotLed := func(one sharding.Command) bool { return d.shards.byID[one.Shard] == nil }
	return len(proposals) > 0 && !slices.ContainsFunc(proposals, isNotLed) && d.hold(proposals, d.cfg.Clock().Add(d.cfg.Tick))
}
