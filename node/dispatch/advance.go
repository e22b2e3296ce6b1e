package dispatch

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
)

// firedPerLease is how many overdue timers a round fires for each execution that it leases, if that is more than one command can fire.
// Firing must outpace workers that take whole rounds, or later timers would wait for the entire backlog.
const firedPerLease = 4

// advances plans an advance for each shard with due timers that does, or does not, bypass its backlog. The longest-waiting shards go first,
// because there may not be enough polls for all.
func (pl *plan) advances(bypassing bool) {
	var due []*shard
	for _, sh := range pl.d.shards.led {
		if sh.ready && sh.bypass.isPlanned == bypassing && (sh.timers.total > 0 || sh.timers.moreDue) {
			due = append(due, sh)
		}
	}
	slices.SortStableFunc(due, func(a, b *shard) int {
		return cmp.Or(cmp.Compare(a.timers.oldestMS, b.timers.oldestMS), a.timers.since.Compare(b.timers.since))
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
	// An advance joins even a full round. Otherwise the claims of a backlog could delay lease expiries and new work indefinitely.
	if hasRound := sh.round != nil && sh.round.plan == pl.number; !hasRound && !pl.canOpen(sh) || hasRound && sh.round.advance != nil {
		return
	}
	limit := roundLimit
	adv := &advance{nowMS: pl.nowMS, before: t.total, shareOf: map[*poll]int{}, bypasses: sh.bypass.isPlanned}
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
		if limit = max(adv.total, sh.deferral.takeCredit()); limit == 0 {
			return
		}
		pl.d.counts.Congested++
	} else if grace := pl.d.cfg.Grace - pl.now.Sub(t.since); grace > 0 && waiting > 0 {
		pl.wakeAfter(grace)
		if t.total == waiting {
			return
		}
		limit = min(limit, t.total-waiting)
	} else if grace <= 0 {
		leases := adv.total
		if sh.round != nil {
			leases += sh.round.rows
		}
		adv.extra = max(0, min(firedPerLease*leases, t.total)/roundLimit-1)
	}
	if adv.total > 0 || !t.moreDue {
		// Do not fire timers that are not counted yet: no demand would be left for them, and their tick would find nothing.
		limit = min(limit, t.total)
	}
	if waiting > 0 {
		adv.widen(sh)
	}
	adv.limit = limit
	if !adv.bypasses && limit >= min(t.total, roundLimit) {
		sh.bypass.noteOrdinaryAdvance(pl.now)
	}
	pl.addAdvance(sh, adv)
}

// addAdvance adds an advance to the shard's round, and reserves its leases.
func (pl *plan) addAdvance(sh *shard, adv *advance) {
	r := cmp.Or(pl.open(sh), sh.round)
	r.advance = adv
	r.rows += min(adv.total, bypassLimit(roundLimit)) // claims that are planned later get the rest of the round
	adv.promise()
	r.commands++
	for _, s := range adv.shares {
		pl.d.polls.reserve(s.poll, s.n, s.n*s.leaseBytes)
	}
}

// extraAdvanceDone handles the result of one of a round's extra commands. It leaves moreDue set, so that the next advance finds out
// whether any timers remain.
func (d *Dispatcher) extraAdvanceDone(r *round, result fsm.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.counts.Fired += uint64(result.Fired)
	if t := &r.shard.timers; !d.refused(r, &result, err) && t.moreDue {
		d.timers.removeDue(t, result.Fired, nil)
		d.timers.noteOldest(t, &result)
	}
	d.finishOne(r)
}

// handsOver reports whether q's due executions may be leased directly, without becoming ready first. The caller must hold the lock.
func (sh *shard) handsOver(q *queue) bool {
	if sq := sh.queues[q.name]; sq != nil && (sq.paused || !sq.empty() && !sh.bypass.covers(q)) {
		return false
	}
	return sh.mayLeaseDirectly(q)
}

// mayLeaseDirectly reports whether q has neither a pause nor a limit. The caller must hold the lock.
func (sh *shard) mayLeaseDirectly(q *queue) bool {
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
		capacity := min(p.remaining(), p.capacity(s.leaseBytes))
		if a.bypasses {
			capacity = p.bypassCapacity(capacity, s.leaseBytes)
		}
		n := min(left, limit, capacity-s.n)
		if n <= 0 {
			continue
		}
		if !slices.Contains(s.queues, c.queue.name) {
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
