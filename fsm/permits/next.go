package permits

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// NextStartMS returns when the shard's current or former share of a queue's or tenant's rate limit allows the next start. The
// result is not after nowMS if it does now, or if there is no such limit.
func NextStartMS(r rows.Reader, of storagev1.LimitOf, name string, nowMS int64) int64 {
	l := settings.QueueLimits(settings.ReadQueue(r, name))
	if of == storagev1.LimitOf_LIMIT_OF_TENANT {
		l = settings.TenantLimits(settings.ReadTenant(r, name))
	}
	p := rows.Get[storagev1.Permits](r, keys.Permits(of, name))
	if l.GetRate() == nil || p.GetEra() != l.Era {
		return 0
	}
	return nextStart(l, p, nowMS)
}

// nextStart returns when a shard's current or former share of the rate allows the next start.
func nextStart(l *storagev1.Limits, p *storagev1.Permits, nowMS int64) int64 {
	if p.GetBucket() == nil {
		return 0
	}
	at, _ := PaceOf(l.Rate, max(p.Parts, 1), RateParts(l.Rate)).NextMS(p.Bucket, nowMS, 1)
	return at
}

// NextKeyStartMS is NextStartMS for the rate limit on an execution's fairness key.
func NextKeyStartMS(r rows.Reader, e *storagev1.Execution, rate *storagev1.Rate, nowMS int64) int64 {
	name := keyOf(e)
	at, _ := PaceOf(rate, 1, 1).NextMS(readBucket(r, keys.Bucket(&name)), nowMS, 1)
	return at
}
