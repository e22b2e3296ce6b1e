package dispatch

import "github.com/carillon-scheduler/carillon/fsm"

// A tenant's rate brings one start after another, and a queue with idle workers would take each as it comes: one whose workers are busy, or that is at its
// own limit, could start something only if both came free in the same instant. So the tenant's queues in a shard take turns, and the last start that the
// bucket has is kept for those that have missed some (ADR 0025).

const (
	// patienceMS is how long a start is kept at most by a bucket that holds no second one, and so does not fill meanwhile.
	patienceMS = fsm.SliceMS
	// usedPerLost is how much of a rate is used for each start of it that is lost by such waits.
	usedPerLost = 9
)

// patience is what it has cost a tenant to keep its starts, at this node: its one part of the rate goes round the shards. The zero value is ready to use.
type patience struct {
	// sinceMS is since when the next start is kept; 0: it is not.
	sinceMS int64
	// lostMS is how much of the rate's time later starts have still to make up for, before another one is kept.
	lostMS float64
}

// keptUntil is until when the tenant's last start in a shard is not for this queue; nowMS or less: it is. Locked.
func (d *Dispatcher) keptUntil(sq *shardQueue, tenant string, nowMS int64) int64 {
	sh, name := sq.shard, tenantLimit(tenant)
	if missed := sh.limits.missed[tenant]; len(missed) == 0 || missed[sq.queue.name] > 0 {
		return nowMS
	}
	l := sh.limitsOf(name)
	permits := sh.permitsOf(name, l)
	if pace := fsm.PaceOf(l.Rate, permits.GetParts(), fsm.RateParts(l.Rate)); pace.Most() > 1 {
		secondMS, _ := pace.NextMS(permits.GetBucket(), nowMS, int64(sh.limits.picked.limits[name])+2)
		return secondMS
	}
	p := d.patience[tenant]
	if p.lostMS > 0 {
		return nowMS
	}
	if p.sinceMS == 0 {
		p.sinceMS = nowMS
		d.patience[tenant] = p
	}
	return p.sinceMS + patienceMS
}

// spendRate follows a pick of a tenant in a queue. If its rate is scarce by now, the turn is counted, and all that it has in the shard is held back or
// offered as that says. Locked.
func (d *Dispatcher) spendRate(sq *shardQueue, tenant string) {
	sh, name := sq.shard, tenantLimit(tenant)
	l := sh.limitsOf(name)
	if l == nil {
		return
	}
	nowMS := d.host.Now()
	if left, _ := sh.left(name, l, nowMS); left > 1 {
		return
	}
	d.endWait(tenant, float64(l.Rate.GetPerMs())/float64(l.Rate.GetStarts()), nowMS)
	if sh.limits.missed[tenant] = d.missedAfter(sq, tenant); sh.limits.missed[tenant] == nil {
		delete(sh.limits.missed, tenant)
	}
	d.settleRated(sh, tenant)
}

// endWait notes a start of a tenant that may have one every so many milliseconds. Locked.
func (d *Dispatcher) endWait(tenant string, everyMS float64, nowMS int64) {
	p := d.patience[tenant]
	if p.sinceMS != 0 {
		p.lostMS = float64(min(nowMS-p.sinceMS, patienceMS))
	}
	if lostMS := p.lostMS - everyMS/usedPerLost; lostMS > 0 {
		d.patience[tenant] = patience{lostMS: lostMS}
	} else {
		delete(d.patience, tenant)
	}
}

// missedAfter is how many turns a tenant's queues in a shard have missed after a start in one of them: that makes up for one, or else all others miss one.
// Only those count that have workers and something to offer. Locked.
func (d *Dispatcher) missedAfter(started *shardQueue, tenant string) (missed map[string]int) {
	sh, now := started.shard, d.cfg.Clock()
	before := sh.limits.missed[tenant]
	for t, b := range sh.limits.rated[tenant] {
		q := b.sq.queue
		n := before[q.name]
		switch {
		case b.sq == started:
			n--
		case before[started.queue.name] == 0:
			n++
		}
		if n <= 0 || len(t.offers) == 0 || !q.hasWorkers(now) {
			continue
		}
		if missed == nil {
			missed = map[string]int{}
		}
		missed[q.name] = min(n, maxOwnMissed)
	}
	return missed
}

// settleRated settles all that a tenant with a rate has in a shard. Locked.
func (d *Dispatcher) settleRated(sh *shard, tenant string) {
	for t, b := range sh.limits.rated[tenant] {
		d.settleTenant(b, t)
	}
}
