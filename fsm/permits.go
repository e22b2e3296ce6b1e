package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/permits"
	"github.com/carillon-scheduler/carillon/fsm/internal/usage"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// MaxRateStarts and MaxRatePerMS bound a rate.
	MaxRateStarts = permits.MaxRateStarts
	MaxRatePerMS  = permits.MaxRatePerMS
)

// Pace holds the parameters of a token bucket: each millisecond adds inc tokens, a
// start takes cost tokens, and most is the capacity. The zero value stands for no
// configured limit.
type Pace = permits.Pace

// PaceOf returns the pace for the fraction parts/of of a rate.
func PaceOf(r *storagev1.Rate, parts, of uint32) Pace { return permits.PaceOf(r, parts, of) }

// RateParts is how many equal parts a rate has.
func RateParts(r *storagev1.Rate) uint32 { return permits.RateParts(r) }

// SliceMS is how long a shard keeps a raised grant when demand exceeds the limit,
// since capacity is idle while it moves between shards. After that time, or when
// other work is being passed over, the shard with the oldest work goes first.
const SliceMS = permits.SliceMS

// ReadGrants returns the grants of a queue's or tenant's limits from the shard that
// coordinates them. The result is empty if nothing has been granted.
func ReadGrants(r Reader, of storagev1.LimitOf, name string) *storagev1.Grants {
	return permits.ReadGrants(r, of, name)
}

// GrantOf returns a shard's grant, or nil.
func GrantOf(g *storagev1.Grants, shard uint32) *storagev1.Grant { return permits.GrantOf(g, shard) }

// ScanPermits calls fn for the shard's parts of limits until it returns false.
func ScanPermits(r Reader, fn func(PermitRef) bool) { permits.Scan(r, fn) }

// ScanKeyBuckets calls fn for the token bucket of each fairness key until it returns
// false.
func ScanKeyBuckets(r Reader, fn func(KeyBucketRef) bool) { permits.ScanKeyBuckets(r, fn) }

// ScanUsage calls fn for the tenants that a shard meters.
func ScanUsage(r Reader, fn func(UsageRef)) { usage.Scan(r, fn) }

// UsageBefore computes the usage that newly metered tenants had before metering
// started: the usage of their current rows minus what has been metered since. r must
// be a snapshot. keepGoing is called periodically and stops the scan by returning false.
// The result is nil if there is nothing to count or the scan was stopped.
func UsageBefore(r Reader, keepGoing func() bool) *storagev1.CountUsage {
	return usage.Before(r, keepGoing)
}
