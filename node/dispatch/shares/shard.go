// Package shares mirrors each shard's share of the cluster's concurrency and rate limits, and obtains more from the limits' coordinators.
//
// It knows nothing about waiting work: package ready asks it what may start. It has no clock and no lock.
//
// The package is not stable: any release may change it.
package shares

import (
	"maps"
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Name identifies the queue or tenant to which a limit applies.
type Name struct {
	Of   storagev1.LimitOf
	Name string
}

// Key is a fairness key of a tenant in a queue.
type Key struct{ Queue, Tenant, Key string }

// Queue names the limit of a queue.
func Queue(name string) Name { return Name{storagev1.LimitOf_LIMIT_OF_QUEUE, name} }

// Tenant names the limit of a tenant.
func Tenant(name string) Name { return Name{storagev1.LimitOf_LIMIT_OF_TENANT, name} }

// Stored is the limit state that has been read from a shard's rows.
type Stored struct {
	limits  map[Name]*storagev1.Limits
	permits map[Name]*storagev1.Permits
	buckets map[Key]*storagev1.Bucket
}

func newStored(limits map[Name]*storagev1.Limits) Stored {
	return Stored{limits, map[Name]*storagev1.Permits{}, map[Key]*storagev1.Bucket{}}
}

// Read returns the given limits together with the shard's permits and the token buckets of its fairness keys.
func Read(r rows.Reader, limits map[Name]*storagev1.Limits) Stored {
	s := newStored(limits)
	permits.Scan(r, func(p result.PermitRef) bool {
		s.permits[Name{p.Of, p.Name}] = p.Permits
		return true
	})
	s.readBuckets(r)
	return s
}

// ReadSome is Read for some queues and tenants. limits has those of them that have any.
func ReadSome(r rows.Reader, names []Name, limits map[Name]*storagev1.Limits) Stored {
	s := newStored(limits)
	for _, n := range names {
		if p := rows.Get[storagev1.Permits](r, keys.Permits(n.Of, n.Name)); p != nil {
			s.permits[n] = p
		}
	}
	s.readBuckets(r)
	return s
}

// readBuckets reads the token buckets of the queues that limit the rate of each fairness key.
func (s *Stored) readBuckets(r rows.Reader) {
	for n, l := range s.limits {
		if l.KeyRate == nil {
			continue
		}
		permits.ScanKeyBuckets(r, n.Name, func(b result.KeyBucketRef) bool {
			s.buckets[Key{b.Queue, b.Tenant, b.Key}] = b.Bucket
			return true
		})
	}
}

// Shard mirrors a shard's limit state, so that the dispatcher does not offer executions that the state machine would skip.
type Shard struct {
	Stored
	// running counts the leases that the state machine has granted, and picked the executions in claims that are in flight.
	running, picked counts
	// bucketsKept is the number of buckets that the last pruning left.
	bucketsKept int
	// missed counts, by tenant and queue, the starts that the queues of a rate-limited tenant have missed.
	missed map[string]map[string]int
}

// NewShard returns a shard without limits.
func NewShard() *Shard {
	return &Shard{Stored: newStored(nil), running: newCounts(), picked: newCounts(), missed: map[string]map[string]int{}}
}

// counts counts executions by limit and by fairness key. Running executions are not counted by tenant.
type counts struct {
	limits map[Name]int
	keys   map[Key]int
}

func newCounts() counts { return counts{limits: map[Name]int{}, keys: map[Key]int{}} }

func addTo[K comparable](counts map[K]int, name K, by int) {
	if counts[name] += by; counts[name] == 0 {
		delete(counts, name)
	}
}

// Load replaces the limits and merges in the rest.
func (sh *Shard) Load(s Stored) {
	sh.limits = s.limits
	clear(sh.missed)
	sh.merge(s)
}

// LoadSome is Load for the result of ReadSome. It reports whether any limits have changed.
func (sh *Shard) LoadSome(names []Name, s Stored) (changed bool) {
	for _, n := range names {
		l := s.limits[n]
		changed = changed || !proto.Equal(l, sh.limits[n])
		if l != nil {
			sh.limits[n] = l
			continue
		}
		delete(sh.limits, n)
		if s.permits[n] == nil { // if a limit was created after s was read, another load follows and restores its permits
			delete(sh.permits, n)
		}
	}
	if changed {
		clear(sh.missed)
	}
	sh.merge(s)
	return changed
}

// merge adds permits and buckets. Values that came from applied entries are never older, so they are kept.
func (sh *Shard) merge(s Stored) {
	for name, p := range s.permits {
		if sh.permits[name] == nil {
			sh.permits[name] = p
		}
	}
	for name, b := range s.buckets {
		if has := sh.buckets[name]; has == nil || has.AtMs < b.AtMs {
			sh.buckets[name] = b
		}
	}
}

// Set records permits that a log entry changed, and reports whether the shard has given some up.
func (sh *Shard) Set(n Name, p *storagev1.Permits) (isLowered bool) {
	was := sh.permits[n]
	sh.permits[n] = p
	return p.Concurrency < was.GetConcurrency() || p.Parts < was.GetParts()
}

// pruneBucketsAt is the minimum number of fairness-key buckets at which full ones are dropped.
const pruneBucketsAt = 4096

// SetBuckets records the token buckets of fairness keys that a log entry changed.
func (sh *Shard) SetBuckets(changed []result.KeyBucketRef, nowMS int64) {
	for _, b := range changed {
		sh.buckets[Key{b.Queue, b.Tenant, b.Key}] = b.Bucket
	}
	if len(sh.buckets) > max(pruneBucketsAt, 2*sh.bucketsKept) {
		maps.DeleteFunc(sh.buckets, func(k Key, b *storagev1.Bucket) bool {
			rate := sh.Limits(Queue(k.Queue)).GetKeyRate()
			return rate == nil || permits.PaceOf(rate, 1, 1).Full(b, nowMS)
		})
		sh.bucketsKept = len(sh.buckets)
	}
}

// HasLimits reports whether any queue or tenant has a limit.
func (sh *Shard) HasLimits() bool { return len(sh.limits) > 0 }

// Limits returns the current limits of a queue or tenant, or nil if it has none.
func (sh *Shard) Limits(n Name) *storagev1.Limits {
	if len(sh.limits) == 0 {
		return nil
	}
	return sh.limits[n]
}

// CountRunning adds by to the running counts when a lease begins or ends.
func (sh *Shard) CountRunning(queue, tenant, key string, by int) {
	addTo(sh.running.limits, Queue(queue), by)
	if key != "" {
		addTo(sh.running.keys, Key{queue, tenant, key}, by)
	}
}

// CountPicked adds by to the picked counts when an execution is picked or its claim has a result.
func (sh *Shard) CountPicked(queue, tenant, key string, by int) {
	addTo(sh.picked.limits, Queue(queue), by)
	addTo(sh.picked.limits, Tenant(tenant), by)
	addTo(sh.picked.keys, Key{queue, tenant, key}, by)
}

// permitsOf returns the shard's permits for the current generation (Era) of the limits, or nil if it has none yet.
func (sh *Shard) permitsOf(n Name, l *storagev1.Limits) *storagev1.Permits {
	if p := sh.permits[n]; p.GetEra() == l.Era {
		return p
	}
	return nil
}

// paceOf returns the token-bucket parameters for a shard's share of a rate.
func paceOf(l *storagev1.Limits, p *storagev1.Permits) permits.Pace {
	return permits.PaceOf(l.Rate, p.GetParts(), permits.RateParts(l.Rate))
}

// Available returns how many more executions the shard's share of a limit allows now, and when the rate alone allows
// the next one. nextMS is nowMS if the rate is not the constraint, and math.MaxInt64 if the shard has no share of it.
func (sh *Shard) Available(n Name, l *storagev1.Limits, nowMS int64) (left, nextMS int64) {
	p := sh.permitsOf(n, l)
	picked := int64(sh.picked.limits[n])
	left, nextMS = math.MaxInt64, nowMS
	if l.Concurrency > 0 {
		left = int64(p.GetConcurrency()) - int64(sh.running.limits[n]) - picked
	}
	if l.Rate != nil {
		pace := paceOf(l, p)
		left = min(left, pace.Left(p.GetBucket(), nowMS)-picked)
		if nextMS = math.MaxInt64; p.GetParts() > 0 {
			nextMS, _ = pace.NextMS(p.GetBucket(), nowMS, picked+1)
		}
	}
	return left, nextMS
}

// HasPermits reports whether the shard has a share of both the concurrency and the rate, where those are limited.
func (sh *Shard) HasPermits(n Name) bool {
	l := sh.Limits(n)
	if l == nil {
		return true
	}
	p := sh.permitsOf(n, l)
	return (l.Concurrency == 0 || p.GetConcurrency() > 0) && (l.Rate == nil || p.GetParts() > 0)
}

// RunsLimitedWork reports whether the shard has a lease in a queue with limits.
func (sh *Shard) RunsLimitedWork() bool {
	for name := range sh.running.limits {
		if sh.Limits(name) != nil {
			return true
		}
	}
	return false
}

// HasWholeRate reports whether no other shard has a share of the rate.
func (sh *Shard) HasWholeRate(n Name, l *storagev1.Limits) bool {
	return sh.permitsOf(n, l).GetParts() >= permits.RateParts(l.Rate)
}

// HasConcurrency reports whether the concurrency limit allows one more execution, ignoring the rate.
func (sh *Shard) HasConcurrency(n Name) bool {
	l := sh.Limits(n)
	return l.GetConcurrency() == 0 || int(sh.permitsOf(n, l).GetConcurrency()) > sh.running.limits[n]+sh.picked.limits[n]
}

// KeyIsFull reports whether a fairness key is at the concurrency that its queue's limits allow.
func (sh *Shard) KeyIsFull(k Key, l *storagev1.Limits) bool {
	return l.KeyConcurrency > 0 && sh.running.keys[k]+sh.picked.keys[k] >= int(l.KeyConcurrency)
}

// KeyWaits reports whether a fairness key has used up its rate, and if so when it may start the next execution.
func (sh *Shard) KeyWaits(k Key, rate *storagev1.Rate, nowMS int64) (nextMS int64, waits bool) {
	pace, bucket, picked := permits.PaceOf(rate, 1, 1), sh.buckets[k], int64(sh.picked.keys[k])
	if waits = pace.Left(bucket, nowMS) <= picked; waits {
		nextMS, _ = pace.NextMS(bucket, nowMS, picked+1)
	}
	return nextMS, waits
}
