package dispatch

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

// A tenant's rate brings one start after another, and a queue with idle workers would take each as it comes: one whose workers are busy, or that is at its
// own limit, could start something only if both came free in the same instant. So the tenant's queues in a shard take turns, and the last start that the
// bucket has is kept for those that have missed some (ADR 0025).

const (
	// keepMS is how long a start is kept at most by a bucket that holds no second one, and so does not fill meanwhile.
	keepMS = fsm.SliceMS
	// usedPerLost is how much of a rate is used for each start of it that is lost by such waits.
	usedPerLost = 9
	// maxQueueMissed bounds the turns that a queue makes up for.
	maxQueueMissed = 32
	// busyMemory is for how long after its last poll a queue takes turns: workers that are all busy do not poll.
	busyMemory = time.Hour
)

// keeping is what it has cost a tenant to keep its starts, at this node: its one part of the rate goes round the shards. The zero value is ready to use.
type keeping struct {
	// sinceMS is since when the next start is kept; 0: it is not.
	sinceMS int64
	// owedMS is how much of the rate's time later starts have still to make up for, before another one is kept.
	owedMS float64
}

// keepStart keeps the tenant's last start in a shard from this queue, if others have missed turns and it has not, and returns until when; nowMS or less:
// the queue may have it. Locked.
func (lim *limiter) keepStart(sq *shardQueue, tenant string, nowMS int64) (untilMS int64) {
	sh, name := sq.shard, tenantLimit(tenant)
	if missed := sh.limits.missed[tenant]; len(missed) == 0 || missed[sq.queue.name] > 0 {
		return nowMS
	}
	l := sh.limitsOf(name)
	permits := sh.permitsOf(name, l)
	if pace := paceOf(l, permits); pace.Most() > 1 {
		secondMS, _ := pace.NextMS(permits.GetBucket(), nowMS, int64(sh.limits.picked.limits[name])+2)
		return secondMS
	}
	p := lim.kept[tenant]
	if p.owedMS > 0 {
		return nowMS
	}
	if p.sinceMS == 0 {
		p.sinceMS = nowMS
		lim.kept[tenant] = p
	}
	return p.sinceMS + keepMS
}

// countTurn follows a pick of a tenant in a queue. If its rate is scarce by now, the turn is counted, and all that it has in the shard is held back or
// offered as that says. Locked.
func (lim *limiter) countTurn(sq *shardQueue, tenant string) bool {
	sh, name := sq.shard, tenantLimit(tenant)
	l := sh.limitsOf(name)
	if l == nil {
		return false
	}
	nowMS := lim.host.Now()
	if left, _ := sh.left(name, l, nowMS); left > 1 {
		return false
	}
	lim.endWait(tenant, float64(l.Rate.GetPerMs())/float64(l.Rate.GetStarts()), nowMS)
	if missed := lim.missedAfter(sq, tenant); missed != nil {
		sh.limits.missed[tenant] = missed
	} else {
		delete(sh.limits.missed, tenant)
	}
	return true
}

// endWait notes a start of a tenant that may have one every so many milliseconds. Locked.
func (lim *limiter) endWait(tenant string, everyMS float64, nowMS int64) {
	p := lim.kept[tenant]
	if p.sinceMS != 0 {
		p.owedMS = float64(min(nowMS-p.sinceMS, keepMS))
	}
	if owedMS := p.owedMS - everyMS/usedPerLost; owedMS > 0 {
		lim.kept[tenant] = keeping{owedMS: owedMS}
	} else {
		delete(lim.kept, tenant)
	}
}

// missedAfter is how many turns a tenant's queues in a shard have missed after a start in one of them: that makes up for one, or else all others miss one.
// Only those count that have something to offer, and workers that may be busy: on a clock that stands they take no time. Locked.
func (lim *limiter) missedAfter(started *shardQueue, tenant string) (missed map[string]int) {
	if lim.cfg.ClockStands {
		return nil
	}
	sh, now := started.shard, lim.cfg.Clock()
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
		if n <= 0 || len(t.offers) == 0 || !q.hasWorkers(now) && now.Sub(q.lastPoll) >= busyMemory {
			continue
		}
		if missed == nil {
			missed = map[string]int{}
		}
		missed[q.name] = min(n, maxQueueMissed)
	}
	return missed
}

// settleRated settles all that a tenant with a rate has in a shard. Locked.
func (ix *readyIndex) settleRated(sh *shard, tenant string) {
	for t, b := range sh.limits.rated[tenant] {
		ix.settleTenant(b, t)
	}
}
