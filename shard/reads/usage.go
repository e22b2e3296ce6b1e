package reads

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// usageTimeout is how long ReadUsage waits for a shard.
const usageTimeout = 2 * time.Second

// LeaseHolder is a worker in one tenant and queue.
type LeaseHolder struct{ Worker, Tenant, Queue string }

// HeldLeases counts the leases of a LeaseHolder. RenewedMS is about when the latest was granted or extended.
type HeldLeases struct {
	Count     uint32
	RenewedMS int64
}

// RateLimit names the rate limit of a queue or tenant.
type RateLimit struct {
	Of   storagev1.LimitOf
	Name string
}

// Usage says who holds the cluster's leases, and which rate limits are used up.
type Usage struct {
	Leases map[LeaseHolder]HeldLeases
	// NextStartMS is the time until which each requested limit allows no start in some shard. It is not after now for the others.
	NextStartMS map[RateLimit]int64
	// Incomplete means that a shard could not be read, or has more leases than were counted.
	Incomplete bool
}

// Running returns the number of leases in a queue.
func (u Usage) Running(queue string) (n uint32) {
	for holder, held := range u.Leases {
		if holder.Queue == queue {
			n += held.Count
		}
	}
	return n
}

// ReadUsage reads the leases and the given rate limits. It skips the shards that cannot be read.
func ReadUsage(ctx context.Context, s shard.Source, stale bool, rates []RateLimit, nowMS int64) Usage {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	var sum Usage
	_, _ = shard.WithMap(s, func(m *shard.Map) (struct{}, error) { // an error leaves the sum incomplete
		most := shard.Budget(cappedCount.Executions, len(m.Shards()))
		parts, errs := shard.GatherPartial(ctx, m.Shards(), shard.Concurrency, shard.Reading(s, stale, func(_ uint32, r rows.Reader) (Usage, error) {
			return usageOfShard(r, rates, most, nowMS), nil
		}))
		sum = Usage{Leases: map[LeaseHolder]HeldLeases{}, NextStartMS: map[RateLimit]int64{}}
		for i, part := range parts {
			sum.Incomplete = sum.Incomplete || part.Incomplete || errs[i] != nil
			for holder, held := range part.Leases {
				sum.add(holder, held)
			}
			for rate, atMS := range part.NextStartMS {
				sum.NextStartMS[rate] = max(sum.NextStartMS[rate], atMS)
			}
		}
		if i := slices.IndexFunc(errs, shard.IsRetired); i >= 0 {
			return struct{}{}, errs[i]
		}
		return struct{}{}, nil
	})
	return sum
}

func (u Usage) add(holder LeaseHolder, held HeldLeases) {
	sum := u.Leases[holder]
	u.Leases[holder] = HeldLeases{sum.Count + held.Count, max(sum.RenewedMS, held.RenewedMS)}
}

func usageOfShard(r rows.Reader, rates []RateLimit, maxLeases int, nowMS int64) Usage {
	u := Usage{Leases: map[LeaseHolder]HeldLeases{}, NextStartMS: map[RateLimit]int64{}}
	if rows.ReadMeta(r).GetQuarantine() != nil { // its leases are those of the old cluster's workers
		return u
	}
	search.ScanLeases(r, func(e *storagev1.Execution) bool {
		if u.Incomplete = maxLeases == 0; u.Incomplete {
			return false
		}
		maxLeases--
		// The names are copied, because they share memory with the whole row.
		holder := LeaseHolder{strings.Clone(e.Worker), strings.Clone(e.Tenant), strings.Clone(e.Template.GetQueue())}
		u.add(holder, HeldLeases{1, min(max(e.LeasedMs, e.DeadlineMs-e.LeaseLengthMs), nowMS)})
		return true
	})
	for _, rate := range rates {
		u.NextStartMS[rate] = permits.NextStartMS(r, rate.Of, rate.Name, nowMS)
	}
	return u
}
