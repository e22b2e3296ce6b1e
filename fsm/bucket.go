package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

const (
	// burstMS is how much of a rate may be saved up, unless that is less than one start: within any second at most 1.09 times
	// the rate starts, or one more.
	burstMS = 90
	// startsPerPart is how many starts a second are one part of a rate, which is what shards have of it: as each may
	// start one more than its parts allow, few parts of many starts keep all of them within the rate.
	startsPerPart = 40
	maxParts      = 64

	// MaxRateStarts and MaxRatePerMS bound a rate.
	MaxRateStarts = 1_000_000
	MaxRatePerMS  = dayMS
)

// Pace is how a token bucket fills: a millisecond brings inc, a start costs cost, and most is what it holds. The zero value
// is no limit.
type Pace struct{ inc, cost, most int64 }

// PaceOf is the pace of parts of a rate that has of parts.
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
	return uint32(min(max(int64(r.Starts)*1000/max(r.PerMs, 1)/startsPerPart, 1), maxParts))
}

// Left is how many may start at an instant; none without a part of the rate.
func (p Pace) Left(b *storagev1.Bucket, nowMS int64) int64 {
	if p.inc == 0 {
		return 0
	}
	return max(p.level(b, nowMS), 0) / p.cost
}

// Most is how many starts a full bucket holds; not for the zero Pace.
func (p Pace) Most() int64 { return p.most / p.cost }

// Full says whether a bucket holds as much at an instant as it can.
func (p Pace) Full(b *storagev1.Bucket, nowMS int64) bool { return p.level(b, nowMS) >= p.most }

// NextMS is when n more may start; false: never, as there is no part of the rate.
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
	// What is left of a larger part may be more than this one holds.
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

// after is the bucket when starts more have started.
func (p Pace) after(b *storagev1.Bucket, nowMS, starts int64) *storagev1.Bucket {
	if b != nil {
		nowMS = max(nowMS, b.AtMs)
	}
	return &storagev1.Bucket{AtMs: nowMS, Level: p.level(b, nowMS) - starts*p.cost}
}

// from is a bucket out of which the first may start at an instant, not sooner, and no more then.
func (p Pace) from(nowMS, firstMS int64) *storagev1.Bucket {
	return &storagev1.Bucket{AtMs: nowMS, Level: p.cost - max(firstMS-nowMS, 0)*p.inc}
}
