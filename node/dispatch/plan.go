package dispatch

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"
)

// longSleep is the duration above which the planner wakes slightly early, so that clock slewing during the sleep does
// not make a timer late.
const longSleep = 100 * time.Millisecond

// runPlanner makes a plan whenever it is woken or its sleep ends, but at most once per Config.Quantum.
func (d *Dispatcher) runPlanner(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		began := d.cfg.Clock()
		timer.Reset(d.Plan())
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.wakePlanner:
		case <-timer.C:
		}
		if rest := d.cfg.Quantum - d.cfg.Clock().Sub(began); rest > 0 {
			timer.Reset(rest)
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-timer.C:
			}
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
	rounds []*round
	// sleep is how long the planner may sleep afterwards, unless it is woken.
	sleep time.Duration
}

// plan makes one plan. It returns the commands to propose and how long to sleep afterwards.
func (d *Dispatcher) plan(now time.Time) ([]Proposal, time.Duration) {
	nowMS, mayFire := d.host.Now(), d.host.MayFire()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.counts.Plans++
	d.timers.plannedMS = nowMS
	pl := &plan{d: d, number: d.counts.Plans, nowMS: nowMS, now: now, sleep: math.MaxInt64}
	pl.endLingering()
	pl.interest()
	if !mayFire {
		pl.wakeAfter(guardRecheck)
		proposals := pl.takePiggybacked()
		return proposals, pl.sleep
	}
	if len(d.ready.toLoad) > 0 && d.budget.full() {
		signal(d.wakeLoader) // a queue may have lost its workers, so that its memory can be reclaimed
		pl.wakeAfter(retireEvery)
	}
	if wait, stalled := d.ready.moveWindows(now); stalled {
		pl.wakeAfter(wait)
	}
	d.pace.refill(now)
	d.timers.noticeDue(nowMS, now)
	for _, sh := range d.shards.led {
		pl.checkShard(sh)
	}
	if !d.stopped {
		pl.claims()
		pl.advances()
		pl.hints()
	}
	proposals := pl.takePiggybacked()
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
		t -= t / 50
	}
	pl.wakeAfter(t)
}

// endLingering closes the polls that have lingered for Config.Linger.
func (pl *plan) endLingering() {
	d := pl.d
	for len(d.polls.lingering) > 0 {
		p := d.polls.lingering[0]
		if rest := p.lingerUntil.Sub(pl.now); rest > 0 && !p.completed {
			pl.wakeAfter(rest)
			return
		}
		shift(&d.polls.lingering)
		if !p.completed {
			d.polls.close(p)
		}
	}
}

// checkShard updates a shard's throttled work, schedules a timer load if one is needed, and opens a
// round if there are leases to release.
func (pl *plan) checkShard(sh *shard) {
	d := pl.d
	if !sh.ready {
		return
	}
	pl.reoffer(sh)
	t := &sh.timers
	switch {
	case d.timers.needsTimers(sh, pl.nowMS):
		t.loading = true
		d.loader.pending.timers = append(d.loader.pending.timers, sh)
		signal(d.wakeLoader)
	case !t.loading && !t.cut:
		pl.wakeAtMS(t.reloadAt)
	}
	pl.wakeAtMS(d.timers.tickOf(t.next))
	if len(sh.releases) > 0 {
		if r := pl.open(sh); r != nil {
			n := min(len(sh.releases), roundLimit)
			r.releases, sh.releases = sh.releases[:n:n], sh.releases[n:]
			r.rows += n
		}
	}
}

// canOpen reports whether this plan can add work to the shard. Either the plan has already opened a round there that is
// not full, or the shard has no round in flight, is not backing off, and a token is available.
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
	if pl.d.pace.tokens < 1 {
		pl.wakeAfter(pl.d.pace.wait())
		return false
	}
	return true
}

// open returns the shard's round in this plan, creating it if necessary. It returns nil if the shard cannot have one.
func (pl *plan) open(sh *shard) *round {
	if !pl.canOpen(sh) {
		return nil
	}
	if sh.round == nil {
		pl.d.pace.take()
		pl.d.counts.Rounds++
		sh.round = &round{shard: sh, plan: pl.number, began: pl.now}
		pl.rounds = append(pl.rounds, sh.round)
	}
	return sh.round
}

// advances plans an advance for each shard with due timers. The longest-waiting shards go first, because there may not
// be enough tokens or polls for all.
func (pl *plan) advances() {
	var due []*shard
	for _, sh := range pl.d.shards.led {
		if sh.ready && (sh.timers.total > 0 || sh.timers.moreDue) {
			due = append(due, sh)
		}
	}
	slices.SortStableFunc(due, func(a, b *shard) int {
		return cmp.Or(cmp.Compare(a.timers.cohorts.oldestMS(), b.timers.cohorts.oldestMS()), a.timers.since.Compare(b.timers.since))
	})
	for _, sh := range due {
		pl.advance(sh)
	}
}

// advance plans to fire a shard's due timers. Their executions are leased directly to waiting polls where possible, and
// otherwise become ready. If no poll can take them but the queue seems to have workers, firing is delayed for up to
// Config.Grace, or longer under congestion.
func (pl *plan) advance(sh *shard) {
	t := &sh.timers
	if !pl.canOpen(sh) {
		return
	}
	limit := roundLimit
	if sh.round != nil {
		limit -= sh.round.rows
	}
	adv := &advance{nowMS: pl.nowMS, before: t.total, shareOf: map[*poll]int{}}
	waiting := 0
	for _, c := range t.due {
		if !sh.handsOver(c.queue) {
			continue
		}
		left := adv.demand(c, limit-adv.total)
		if left < c.n {
			adv.promises = append(adv.promises, promise{queue: c.queue, n: c.n - left})
		}
		if left > 0 && c.queue.recentlyPolled(pl.now) {
			waiting += left
		}
	}
	if rest := pl.congestion(sh); rest > 0 && adv.total < t.total-t.other {
		pl.wakeAfter(rest)
		if limit = adv.total; limit == 0 {
			return
		}
		pl.d.counts.Congested++
	} else if grace := pl.d.cfg.Grace - pl.now.Sub(t.since); grace > 0 && waiting > 0 {
		pl.wakeAfter(grace)
		if t.total == waiting {
			return
		}
		limit = min(limit, t.total-waiting)
	}
	if adv.total > 0 || !t.moreDue {
		// Do not fire timers that are not counted yet: no demand would be left for them, and their tick would find nothing.
		limit = min(limit, t.total)
	}
	if waiting > 0 {
		adv.widen(sh)
	}
	adv.limit = limit
	r := pl.open(sh)
	r.advance = adv
	adv.promise()
	r.commands++
	for _, s := range adv.shares {
		pl.d.polls.reserve(s.poll, s.n, s.n*s.leaseBytes)
	}
}

// handsOver reports whether q's due executions may be leased directly, without becoming ready first. The caller must hold the lock.
func (sh *shard) handsOver(q *queue) bool {
	if sq := sh.queues[q.name]; sq != nil && (sq.paused || !sq.empty()) {
		return false
	}
	return !sh.settings.pausedQueues[q.name] && sh.limitsOf(queueLimit(q.name)) == nil
}

// widen lets each poll fill its share from any of its queues. When polls take only some of the due timers, the oldest
// ones fire, and those need not be the ones that demand assigned queue by queue.
func (a *advance) widen(sh *shard) {
	for i := range a.shares {
		s := &a.shares[i]
		s.queues = s.queues[:0]
		for _, q := range s.poll.queues {
			if _, due := sh.timers.dueAt[q]; due && sh.handsOver(q) {
				s.queues = append(s.queues, q.name)
			}
		}
	}
}

// demand assigns at most limit of a queue's due timers to its waiting polls. It returns the number left unassigned.
func (a *advance) demand(c dueCount, limit int) (left int) {
	left = c.n
	for el := c.queue.waitList.Front(); el != nil && left > 0 && limit > 0; el = el.Next() {
		p := el.Value.(*poll)
		s := a.share(p)
		if s == nil {
			break
		}
		n := min(left, limit, p.remaining()-s.n, p.capacity(s.leaseBytes)-s.n)
		if n <= 0 {
			continue
		}
		if len(s.queues) == 0 || s.queues[len(s.queues)-1] != c.queue.name {
			s.queues = append(s.queues, c.queue.name)
		}
		s.n += n
		a.total += n
		left -= n
		limit -= n
	}
	return left
}

// share returns the poll's share of the advance, creating it if necessary. It returns nil if that would exceed
// commandLimit.
func (a *advance) share(p *poll) *share {
	at, ok := a.shareOf[p]
	if !ok {
		if len(a.shares) == commandLimit {
			return nil
		}
		at = len(a.shares)
		a.shares, a.shareOf[p] = append(a.shares, share{poll: p, leaseBytes: p.largestTimer(a.nowMS)}), at
	}
	return &a.shares[at]
}
