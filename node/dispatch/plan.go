package dispatch

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"
)

// longSleep is from when on a sleep ends a little early, so that a clock that is slewed meanwhile makes nothing late.
const longSleep = 100 * time.Millisecond

// runPlanner makes plans whenever something asks for one or time has come, at most one per quantum.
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

// plan is one look at everything that is due, ready and waiting. It holds the lock.
type plan struct {
	d      *Dispatcher
	number uint64
	nowMS  int64
	now    time.Time
	rounds []*round
	// sleep is how long nothing will be to do, unless something happens.
	sleep time.Duration
}

// plan decides what to propose now, and how long to sleep then.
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
		pl.within(heldRecheck)
		return nil, pl.sleep
	}
	if len(d.ready.toLoad) > 0 && d.budget.full() {
		signal(d.wakeLoader) // a queue's workers may have gone, whose memory others can use
		pl.within(retireEvery)
	}
	if wait, stalled := d.ready.moveWindows(now); stalled {
		pl.within(wait)
	}
	d.pace.refill(now)
	for _, sh := range d.shards.led {
		pl.look(sh)
	}
	if !d.stopped {
		pl.claims()
		pl.advances()
		pl.hints()
	}
	var proposals []Proposal
	for _, r := range pl.rounds {
		proposals = append(proposals, d.proposals(r)...)
	}
	return proposals, pl.sleep
}

// within makes the planner look again after at most t.
func (pl *plan) within(t time.Duration) { pl.sleep = min(pl.sleep, max(t, 0)) }

// withinMS is within for an instant of the disciplined clock.
func (pl *plan) withinMS(at int64) {
	if pl.d.cfg.ClockStands {
		return
	}
	if at == math.MaxInt64 || at-pl.nowMS > int64(time.Hour/time.Millisecond) {
		pl.within(time.Hour)
		return
	}
	t := time.Duration(at-pl.nowMS) * time.Millisecond
	if t > longSleep {
		t -= t / 50
	}
	pl.within(t)
}

// endLingering closes the polls that waited long enough for more.
func (pl *plan) endLingering() {
	d := pl.d
	for len(d.polls.lingering) > 0 {
		p := d.polls.lingering[0]
		if rest := p.lingerUntil.Sub(pl.now); rest > 0 && !p.settled {
			pl.within(rest)
			return
		}
		shift(&d.polls.lingering)
		if !p.settled {
			d.polls.close(p)
		}
	}
}

// look brings a shard's due counts up to date, has timers loaded, and begins a round for leases to give back.
func (pl *plan) look(sh *shard) {
	d := pl.d
	if !sh.ready {
		return
	}
	d.timers.tick(sh, pl.nowMS, pl.now)
	pl.reoffer(sh)
	t := &sh.timers
	switch {
	case d.timers.wantsTimers(sh, pl.nowMS):
		t.loading = true
		d.loader.jobs.timers = append(d.loader.jobs.timers, sh)
		signal(d.wakeLoader)
	case !t.loading && !t.cut:
		pl.withinMS(t.reloadAt)
	}
	pl.withinMS(t.next)
	if len(sh.releases) > 0 {
		if r := pl.open(sh); r != nil {
			n := min(len(sh.releases), roundLimit)
			r.releases, sh.releases = sh.releases[:n:n], sh.releases[n:]
			r.rows += n
		}
	}
}

// mayOpen says whether the shard takes part in this plan: nothing is under way there, it is not resting, and there is a
// token for its round or it has one in this plan already.
func (pl *plan) mayOpen(sh *shard) bool {
	if !sh.ready {
		return false
	}
	if sh.round != nil {
		return sh.round.plan == pl.number && sh.round.rows < roundLimit && sh.round.commands < commandLimit
	}
	if rest := sh.restUntil.Sub(pl.now); rest > 0 {
		pl.within(rest)
		return false
	}
	if pl.d.pace.tokens < 1 {
		pl.within(pl.d.pace.wait())
		return false
	}
	return true
}

// open returns the shard's round in this plan, a new one if need be, nil if it may have none.
func (pl *plan) open(sh *shard) *round {
	if !pl.mayOpen(sh) {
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

// advances goes through the shards with due timers, those that have waited longest first: there may be neither rounds nor
// polls for all.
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

// advance plans to fire what is due in a shard: into the hands of hungry polls if it can, else to ready. While no poll
// can take what is due but workers seem to be about, it waits for them up to the grace, and longer under congestion.
func (pl *plan) advance(sh *shard) {
	t := &sh.timers
	if !pl.mayOpen(sh) {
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
		if left > 0 && c.queue.livedIn(pl.now) {
			waiting += left
		}
	}
	if rest := pl.congestion(sh); rest > 0 && adv.total < t.total-t.other {
		pl.within(rest)
		if limit = adv.total; limit == 0 {
			return
		}
		pl.d.counts.Congested++
	} else if grace := pl.d.cfg.Grace - pl.now.Sub(t.since); grace > 0 && waiting > 0 {
		pl.within(grace)
		if t.total == waiting {
			return
		}
		limit = min(limit, t.total-waiting)
	}
	if adv.total > 0 {
		// What falls due before the entry is stamped would find no demand left.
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

// handsOver says whether what falls due of a queue may go to a poll without being ready first. Locked.
func (sh *shard) handsOver(q *queue) bool {
	if sq := sh.queues[q.name]; sq != nil && (sq.paused || !sq.empty()) {
		return false
	}
	return !sh.settings.pausedQueues[q.name] && sh.limitsOf(queueLimit(q.name)) == nil
}

// widen lets each poll have its share of any of its queues. Where polls do not take all that is due, the oldest fire, which are
// not those that were counted out queue by queue.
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

// demand shares a queue's due timers among its hungry polls, at most limit in all. It returns how many nobody takes.
func (a *advance) demand(c dueCount, limit int) (left int) {
	left = c.n
	for el := c.queue.hungry.Front(); el != nil && left > 0 && limit > 0; el = el.Next() {
		p := el.Value.(*poll)
		s := a.share(p)
		if s == nil {
			break
		}
		n := min(left, limit, p.lacks()-s.n, p.capacity(s.leaseBytes)-s.n)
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

// share returns the poll's share of the advance, nil if there are too many.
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
