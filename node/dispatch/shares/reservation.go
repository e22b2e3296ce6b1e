package shares

import (
	"maps"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A tenant's rate allows one start at a time, and a queue with idle workers would take each one immediately. A queue
// whose workers are busy, or that is at its own limit, could then start an execution only if both became free at the
// same instant. To prevent this, the tenant's queues in a shard alternate: the last token in the bucket is reserved for
// the queues that have missed starts (ADR 0025).

const (
	// usedPerLost is the number of starts that must be used for each one that is lost to reservations.
	usedPerLost = 9
	// maxQueueMissed bounds the missed starts that a queue makes up for.
	maxQueueMissed = 32
)

// reservation tracks how much of a tenant's rate has been lost to reservations. It is kept per node because the rate's
// single share moves between shards. The zero value is ready to use.
type reservation struct {
	// sinceMS is when the current reservation began, or 0 if there is none.
	sinceMS int64
	// deficitMS is the lost time that later starts must make up for before another reservation is allowed.
	deficitMS float64
}

// Reservations has an entry for each tenant whose next start is reserved, or was recently.
type Reservations map[string]reservation

// Prune drops the tenants that have no limit in the shard.
func (r Reservations) Prune(sh *Shard) {
	maps.DeleteFunc(r, func(tenant string, _ reservation) bool { return sh.Limits(Tenant(tenant)) == nil })
}

// Withhold withholds the tenant's last token in the shard from a queue if other queues have missed starts and this one
// has not. It returns when the reservation ends; a result of nowMS or less means that the queue may use the token.
func (r Reservations) Withhold(sh *Shard, queue, tenant string, nowMS int64) (untilMS int64) {
	name := Tenant(tenant)
	if missed := sh.missed[tenant]; len(missed) == 0 || missed[queue] > 0 {
		return nowMS
	}
	l := sh.Limits(name)
	permits := sh.permitsOf(name, l)
	if pace := paceOf(l, permits); pace.Most() > 1 {
		secondMS, _ := pace.NextMS(permits.GetBucket(), nowMS, int64(sh.picked.limits[name])+2)
		return secondMS
	}
	p := r[tenant]
	if p.deficitMS > 0 {
		return nowMS
	}
	if p.sinceMS == 0 {
		p.sinceMS = nowMS
		r[tenant] = p
	}
	return p.sinceMS + timing.MaxReserveMS
}

// End records a start by a tenant that has left it at most one token.
func (r Reservations) End(tenant string, rate *storagev1.Rate, nowMS int64) {
	p := r[tenant]
	if p.sinceMS != 0 {
		p.deficitMS = float64(min(nowMS-p.sinceMS, timing.MaxReserveMS))
	}
	if deficitMS := p.deficitMS - float64(rate.GetPerMs())/float64(rate.GetStarts())/usedPerLost; deficitMS > 0 {
		r[tenant] = reservation{deficitMS: deficitMS}
	} else {
		delete(r, tenant)
	}
}

// CountMissed records such a start in one of the tenant's queues. Either that queue makes up for a missed start, or all the
// other waiting queues miss one.
func (sh *Shard) CountMissed(tenant, started string, waiting []string) {
	before := sh.missed[tenant]
	sh.ForgetMissed(tenant)
	for _, queue := range waiting {
		n := before[queue]
		switch {
		case queue == started:
			n--
		case before[started] == 0:
			n++
		}
		if n > 0 {
			if sh.missed[tenant] == nil {
				sh.missed[tenant] = map[string]int{}
			}
			sh.missed[tenant][queue] = min(n, maxQueueMissed)
		}
	}
}

// ForgetMissed discards the missed starts of a tenant's queues.
func (sh *Shard) ForgetMissed(tenant string) { delete(sh.missed, tenant) }
