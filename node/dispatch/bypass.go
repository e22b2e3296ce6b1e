package dispatch

import (
	"bytes"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

// Fair queueing concentrates a backlog in the flows that exceed their share. The jobs of all other flows are claimed as soon as they are
// ready, so a saturated node gains nothing from making them ready first. They bypass the backlog instead: the advance is planned before the
// claims, names the backlogged flows, and leases the executions of the others directly. That keeps the order within every flow, and works
// however old the backlog is. If most flows are backlogged, only a deferral helps; see deferral.go.
//
// Direct leases are not charged to a fair share. Each period of bypassing therefore ends with an ordinary advance, which queues its
// executions behind the backlog. A flow can bypass the backlog again only when fair queueing has emptied it.

const (
	// bypassGraces is the length of a period, and retryBypassGraces the pause after one that was not worth its smaller rounds. Both are
	// multiples of Config.Grace.
	bypassGraces      = busyLagGraces
	retryBypassGraces = 30
	// minBypassShare is the inverse of the share of direct leases that makes a period worthwhile.
	minBypassShare = 16
	// maxNamedChildren is how many backlogged tenants of a level, or keys of a tenant, an advance names if that level or tenant has
	// rivals. With more it names the parent, which could otherwise exceed its share through a steady supply of new names.
	maxNamedChildren = 32
)

// bypassLimit returns how much of a poll or a round an advance may reserve before the claims. The rest is for the backlog, so that a poll
// is not empty if all the timers turn out to belong to backlogged flows.
func bypassLimit(capacity int) int { return capacity - (capacity+7)/8 }

// bypassCapacity returns how much of a poll's capacity an advance may reserve. The limit applies to all shards and queues together.
func (p *poll) bypassCapacity(capacity, leaseBytes int) int {
	if !slices.ContainsFunc(p.queues, func(q *queue) bool { return len(q.offers) > 0 }) {
		return capacity
	}
	whole := p.req.Max
	if p.req.MaxBytes > 0 {
		whole = min(whole, max(1, p.req.MaxBytes/max(1, leaseBytes)))
	}
	return capacity - (whole - bypassLimit(whole))
}

// bypass is a shard's current period of bypassing its backlog. Guarded by Dispatcher.mu.
type bypass struct {
	// isPlanned means that the current plan bypasses the backlogs of the queues that were congested after congestedSince.
	isPlanned      bool
	congestedSince time.Time
	// until is the end of the period, or zero if it has not begun. None begins before retryAt.
	until, retryAt time.Time
	// fired and leased count the period's timers and direct leases.
	fired, leased int
	// isPreferred means that the previous period leased most executions directly, so that there is no need to delay timers.
	isPreferred bool
}

// covers reports whether the current plan bypasses q's backlog.
func (b *bypass) covers(q *queue) bool {
	return b.isPlanned && !q.shares.Strict && q.congestedUntil.After(b.congestedSince)
}

// chooseBypass decides whether this plan's advance bypasses the shard's backlog.
func (pl *plan) chooseBypass(sh *shard) {
	d, b, t := pl.d, &sh.bypass, &sh.timers
	b.isPlanned, b.congestedSince = false, pl.now.Add(-congestionSlackGraces*d.cfg.Grace)
	hasBacklog := func(c dueCount) bool {
		isCongested := c.queue.congestedUntil.Sub(pl.now) > d.cfg.Grace // not just for a moment after one large claim
		return isCongested && !c.queue.shares.Strict && sh.queues[c.queue.name].blocksDelay(pl.nowMS) && sh.mayLeaseDirectly(c.queue)
	}
	switch {
	case !d.busy || d.stopped || d.cfg.ClockStands || sh.settings.level < fsm.BypassLevel:
		*b = bypass{}
	case sh.deferral.isActive() || len(sh.releases) > 0 || !pl.canOpen(sh): // a release can add a flow to the backlog
	case pl.now.Before(b.retryAt) || b.hasEnded(pl.now) || pl.bypassWait(t.oldestMS) <= 0 || !slices.ContainsFunc(t.due, hasBacklog):
	case b.isPreferred || pl.congestion(sh) <= 0:
		if b.isPlanned = true; b.until.IsZero() {
			b.until = pl.now.Add(bypassGraces * d.cfg.Grace)
		}
	}
}

// bypassWait returns how much longer a timer may wait for a poll in order to bypass a backlog.
func (pl *plan) bypassWait(dueMS int64) time.Duration {
	return maxLagGraces*pl.d.cfg.Grace - time.Duration(pl.nowMS-dueMS)*time.Millisecond
}

func (b *bypass) hasEnded(now time.Time) bool { return !b.until.IsZero() && !now.Before(b.until) }

// count records the result of an advance, and ends the period if it is not worthwhile.
func (b *bypass) count(cfg *Config, result *fsm.Result) {
	b.fired, b.leased = b.fired+result.Fired, b.leased+len(result.Leases)
	if b.fired >= 2*roundLimit && b.leased*minBypassShare < b.fired {
		*b = bypass{retryAt: cfg.Clock().Add(retryBypassGraces * cfg.Grace)}
	}
}

// noteOrdinaryAdvance allows the next period if the current one has ended.
func (b *bypass) noteOrdinaryAdvance(now time.Time) {
	if b.hasEnded(now) {
		*b = bypass{isPreferred: 2*b.leased > b.fired}
	}
}

// backlogged returns sorted key prefixes that cover all ready executions of the advance's queues, except those that the round claims. None
// is a prefix of another. The caller must hold the lock.
func (a *advance) backlogged(sh *shard) (prefixes [][]byte) {
	var names []string
	for _, s := range a.shares {
		names = append(names, s.queues...)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		sq := sh.queues[name]
		if sq == nil {
			continue
		}
		for _, lvl := range sq.levels {
			if lvl != nil {
				prefixes = append(prefixes, lvl.backlogged(roundLimit-len(prefixes))...)
			}
		}
	}
	slices.SortFunc(prefixes, bytes.Compare)
	return slices.CompactFunc(prefixes, bytes.Equal)
}

// backlogged returns the prefixes of the level's flows and tenants that may have ready executions, or its own if that takes more than limit.
func (lvl *priorityLevel) backlogged(limit int) (prefixes [][]byte) {
	whole, paused := [][]byte{lvl.prefix}, lvl.sq.shard.settings.pausedTenants
	hasRivals := lvl.sq.has&^(1<<lvl.rank) != 0
	if lvl.unloaded.some || hasRivals && len(lvl.tenants) > maxNamedChildren {
		return whole
	}
	hasRivals = hasRivals || len(lvl.tenants) > 1
	isWhole := func(t *tenantFlows) bool {
		return t.unloaded.some || hasRivals && t.flows > maxNamedChildren || paused[t.name]
	}
	for name := range paused { // it may just have been resumed
		prefixes = append(prefixes, lvl.tenantPrefix(name))
	}
	for _, t := range lvl.tenants {
		if isWhole(t) {
			prefixes = append(prefixes, lvl.tenantPrefix(t.name))
		}
	}
	for _, f := range lvl.flows {
		if !isWhole(f.tenant) && len(prefixes) <= limit {
			prefixes = append(prefixes, []byte(f.prefix))
		}
	}
	if len(prefixes) > limit {
		return whole
	}
	return prefixes
}
