package permits

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// burstMS is how many milliseconds' worth of a rate a bucket can hold, with a
	// minimum of one start. Any one second therefore sees at most 1.09 times the rate,
	// or one extra start.
	burstMS = 90
	// StartsPerPart is the size, in starts per second, of the parts in which a rate is
	// shared among shards. Each shard may exceed its parts by one start, so a few
	// large parts keep the total close to the rate.
	StartsPerPart = 40
	maxRateParts  = 64

	// MaxRateStarts and MaxRatePerMS bound a rate.
	MaxRateStarts = 1_000_000
	MaxRatePerMS  = bound.DayMS
)

// Pace holds the parameters of a token bucket: each millisecond adds inc tokens, a
// start takes cost tokens, and most is the capacity. The zero value stands for no
// configured limit.
type Pace struct{ inc, cost, most int64 }

// PaceOf returns the pace for the fraction parts/of of a rate.
func PaceOf(r *storagev1.Rate, parts, of uint32) Pace {
	p := Pace{inc: int64(r.GetStarts()) * int64(parts), cost: r.GetPerMs() * int64(of)}
	p.most = max(p.cost, p.inc*burstMS)
	return p
}

// RateParts is how many equal parts a rate has.
func RateParts(r *storagev1.Rate) uint32 {
	if r == nil {
		return 0
	}
	return uint32(min(max(int64(r.Starts)*1000/max(r.PerMs, 1)/StartsPerPart, 1), maxRateParts))
}

// Left returns how many executions may start at nowMS. It is 0 without a share of the
// rate.
func (p Pace) Left(b *storagev1.Bucket, nowMS int64) int64 {
	if p.inc == 0 {
		return 0
	}
	return max(p.level(b, nowMS), 0) / p.cost
}

// Most returns the number of starts in a full bucket. It must not be called on the
// zero Pace.
func (p Pace) Most() int64 { return p.most / p.cost }

// Full reports whether the bucket is full at nowMS.
func (p Pace) Full(b *storagev1.Bucket, nowMS int64) bool { return p.level(b, nowMS) >= p.most }

// NextMS returns when n more executions may start, or false if that never happens
// because there is no share of the rate.
func (p Pace) NextMS(b *storagev1.Bucket, nowMS, n int64) (int64, bool) {
	lack := n*p.cost - p.level(b, nowMS)
	switch {
	case lack <= 0:
		return nowMS, true
	case p.inc == 0:
		return 0, false
	default:
		return nowMS + (lack+p.inc-1)/p.inc, true
	}
}

// level is how full a bucket is; one that does not exist yet is full.
func (p Pace) level(b *storagev1.Bucket, nowMS int64) int64 {
	if b == nil {
		return p.most
	}
	// The stored level may come from a larger share and exceed the capacity.
	level, passed := min(b.Level, p.most), max(nowMS-b.AtMs, 0)
	switch {
	case p.inc == 0:
		return level
	case passed > (p.most-level)/p.inc:
		return p.most
	default:
		return level + passed*p.inc
	}
}

// after returns the bucket after the given number of starts.
func (p Pace) after(b *storagev1.Bucket, nowMS, starts int64) *storagev1.Bucket {
	if b != nil {
		nowMS = max(nowMS, b.AtMs)
	}
	return &storagev1.Bucket{AtMs: nowMS, Level: p.level(b, nowMS) - starts*p.cost}
}

// from returns a bucket that allows exactly one start at firstMS and none before.
func (p Pace) from(nowMS, firstMS int64) *storagev1.Bucket {
	return &storagev1.Bucket{AtMs: nowMS, Level: p.cost - max(firstMS-nowMS, 0)*p.inc}
}
