package dispatch

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

// A tenant's rate allows one start at a time, and a queue with idle workers would take each one immediately. A queue
// whose workers are busy, or that is at its own limit, could then start an execution only if both became free at the
// same instant. To prevent this, the tenant's queues in a shard alternate: the last token in the bucket is reserved for
// the queues that have missed starts (ADR 0025).

const (
	// maxReserveMS is the longest reservation in a bucket that holds only one token, and so accrues nothing meanwhile.
	maxReserveMS = fsm.SliceMS
	// usedPerLost is the number of starts that must be used for each one that is lost to reservations.
	usedPerLost = 9
	// maxQueueMissed bounds the missed starts that a queue makes up for.
	maxQueueMissed = 32
	// busyMemory is how long after its last poll a queue is still eligible for reservations. Workers that are fully
	// busy do not poll.
	busyMemory = time.Hour
)

// reservation tracks how much of a tenant's rate has been lost to reservations. It is kept per node because the rate's
// single share moves between shards. The zero value is ready to use.
type reservation struct {
	// sinceMS is when the current reservation began, or 0 if there is none.
	sinceMS int64
	// deficitMS is the lost time that later starts must make up for before another reservation is allowed.
	deficitMS float64
}

// reserveStart withholds the tenant's last token in the shard from sq if other queues have missed starts and this one
// has not. It returns when the reservation ends; a result of nowMS or less means that sq may use the token. The caller must hold the lock.
func (lim *limiter) reserveStart(sq *shardQueue, tenant string, nowMS int64) (untilMS int64) {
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
	p := lim.reserved[tenant]
	if p.deficitMS > 0 {
		return nowMS
	}
	if p.sinceMS == 0 {
		p.sinceMS = nowMS
		lim.reserved[tenant] = p
	}
	return p.sinceMS + maxReserveMS
}

// countPick is called after a tenant is picked in a queue. If at most one of the tenant's tokens is left, it updates
// the missed starts and returns true. The caller must then call updateRated. The caller must hold the lock.
func (lim *limiter) countPick(sq *shardQueue, tenant string) bool {
	sh, name := sq.shard, tenantLimit(tenant)
	l := sh.limitsOf(name)
	if l == nil {
		return false
	}
	nowMS := lim.host.Now()
	if left, _ := sh.available(name, l, nowMS); left > 1 {
		return false
	}
	lim.endReservation(tenant, float64(l.Rate.GetPerMs())/float64(l.Rate.GetStarts()), nowMS)
	if missed := lim.missedAfter(sq, tenant); missed != nil {
		sh.limits.missed[tenant] = missed
	} else {
		delete(sh.limits.missed, tenant)
	}
	return true
}

// endReservation records a start by a tenant whose rate allows one every everyMS milliseconds. The caller must hold the lock.
func (lim *limiter) endReservation(tenant string, everyMS float64, nowMS int64) {
	p := lim.reserved[tenant]
	if p.sinceMS != 0 {
		p.deficitMS = float64(min(nowMS-p.sinceMS, maxReserveMS))
	}
	if deficitMS := p.deficitMS - everyMS/usedPerLost; deficitMS > 0 {
		lim.reserved[tenant] = reservation{deficitMS: deficitMS}
	} else {
		delete(lim.reserved, tenant)
	}
}

// missedAfter returns the missed starts of a tenant's queues in a shard after a start in one of them. Either that queue
// makes up for one, or all the others miss one. A queue counts only if it has work and workers that may be busy; on a
// manual clock, work takes no time and none counts. The caller must hold the lock.
func (lim *limiter) missedAfter(started *shardQueue, tenant string) (missed map[string]int) {
	if lim.cfg.ClockStands {
		return nil
	}
	sh, now := started.shard, lim.cfg.Clock()
	before := sh.limits.missed[tenant]
	for t, lvl := range sh.limits.rated[tenant] {
		q := lvl.sq.queue
		n := before[q.name]
		switch {
		case lvl.sq == started:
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

// updateRated updates every entry of a rate-limited tenant in the shard. The caller must hold the lock.
func (ix *readyIndex) updateRated(sh *shard, tenant string) {
	for t, lvl := range sh.limits.rated[tenant] {
		ix.updateTenant(lvl, t)
	}
}
