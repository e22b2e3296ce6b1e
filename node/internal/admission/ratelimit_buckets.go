package admission

import (
	"hash/maphash"
	"math"
	"time"

	"golang.org/x/time/rate"
)

const (
	// maxBuckets is the number of keys in a table that have a bucket of their own.
	maxBuckets = 16_384
	// sharedBuckets is the number of buckets that further keys share while a table is full.
	sharedBuckets = 1024
	// sweepInterval is the minimum time between two scans of a full table.
	sweepInterval = time.Second
	// roundingError is the floating-point error, in nanoseconds, that is ignored so that a call after exactly its delay is admitted.
	roundingError = 0.01
)

// bucket is a token bucket that holds one second of calls and can go into debt.
type bucket struct{ tokens *rate.Limiter }

func newBucket(perSecond int) bucket {
	return bucket{rate.NewLimiter(rate.Limit(perSecond), perSecond)}
}

// delay returns the time until the bucket holds a token, or 0 if it holds one now. One token admits a batch of any size; otherwise
// a batch larger than the bucket could never pass.
func (b bucket) delay(now time.Time) time.Duration {
	missing := 1 - b.tokens.TokensAt(now)
	return max(0, time.Duration(math.Ceil(missing/float64(b.tokens.Limit())*float64(time.Second)-roundingError)))
}

// charge removes n tokens, even if that leaves the bucket in debt.
func (b bucket) charge(now time.Time, n int) {
	// ReserveN refuses more than the burst. Raising the burst adds no tokens, because no time passes until it is restored.
	if burst := b.tokens.Burst(); n > burst {
		b.tokens.SetBurstAt(now, n)
		defer b.tokens.SetBurstAt(now, burst)
	}
	b.tokens.ReserveN(now, n)
}

func (b bucket) isFull(now time.Time) bool {
	return b.tokens.TokensAt(now) >= float64(b.tokens.Burst())
}

// table holds the buckets of one limit. It is not safe for concurrent use.
//
// Only full buckets are evicted. They are equal to new ones, so no flood of keys can reset another key's bucket. Keys are stored as
// randomly seeded hashes, which bounds their size and keeps callers from choosing whom they share a bucket with.
type table struct {
	perSecond int
	seed      maphash.Seed
	own       map[uint64]bucket
	shared    map[uint64]bucket
	lastSweep time.Time
}

func newTable(perSecond int) *table {
	return &table{perSecond: perSecond, seed: maphash.MakeSeed(), own: map[uint64]bucket{}, shared: map[uint64]bucket{}}
}

// bucket returns the bucket of key, which is valid until the next call.
func (t *table) bucket(now time.Time, key string) bucket {
	hash := maphash.String(t.seed, key)
	if b, ok := t.own[hash]; ok {
		return b
	}
	if len(t.own) >= maxBuckets && now.Sub(t.lastSweep) >= sweepInterval {
		t.sweep(now)
	}
	// A key stays with a shared bucket until that has refilled, or it could escape its debt when the table has space again.
	slot := hash % sharedBuckets
	if b, ok := t.shared[slot]; ok && !b.isFull(now) {
		return b
	}
	b := newBucket(t.perSecond)
	if len(t.own) < maxBuckets {
		t.own[hash] = b
	} else {
		t.shared[slot] = b
	}
	return b
}

func (t *table) sweep(now time.Time) {
	t.lastSweep = now
	for hash, b := range t.own {
		if b.isFull(now) {
			delete(t.own, hash)
		}
	}
}
