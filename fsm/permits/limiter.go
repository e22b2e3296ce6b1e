// Package permits enforces concurrency and rate limits when executions are claimed, and counts what tenants with a quota store. Its parts
// belong to one fsm.Machine and are not safe for concurrent use.
//
// Queues and tenants can have cluster-wide concurrency and rate limits. Each shard has
// a share of a limit, its permits, and grants no leases beyond them; grants.go
// describes how shares are assigned. Concurrency is counted from the leased rows
// rather than stored, so permits cannot leak. Limits on fairness keys apply within
// each shard, and not to executions without a key.
//
// Only Claim commands check limits, so an execution subject to one is never leased
// directly when it fires.
//
// The package is not stable: any release may change it.
package permits

import (
	"cmp"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Limiter keeps a shard's leases within its share of the concurrency and rate limits.
type Limiter struct {
	Tx       *txn.Tx
	Expiry   *txn.Expiry
	Settings *settings.Cache

	// any is true if any queue or tenant has limits.
	any bool
	// shares are this shard's permits, and used marks those that the current entry changed.
	shares map[limitName]*storagev1.Permits
	used   map[limitName]bool
	// leaseCounts is computed on first use.
	leaseCounts *running
}

func (lim *Limiter) limitsOf(n limitName) *storagev1.Limits {
	return lim.Settings.Limits(n.of, n.name)
}

// Cached summarizes the limiter's state, which must be the same after the shard is opened again.
func (lim *Limiter) Cached() (isLimited bool, shares int) { return lim.any, len(lim.shares) }

func (lim *Limiter) Load(r rows.Reader) {
	lim.shares, lim.used = map[limitName]*storagev1.Permits{}, map[limitName]bool{}
	Scan(r, func(p result.PermitRef) bool {
		lim.shares[limitName{p.Of, p.Name}] = p.Permits
		return true
	})
	lim.SettingsChanged()
}

// SettingsChanged recomputes whether any limits exist, after a change of settings.
func (lim *Limiter) SettingsChanged() {
	lim.any = lim.Settings.HasLimits()
	if !lim.any {
		lim.leaseCounts = nil
	}
}

// Applies reports whether any limits must be checked before e starts.
func (lim *Limiter) Applies(e *storagev1.Execution) bool {
	return lim.any && (lim.limitsOf(queueOf(e)) != nil || lim.limitsOf(tenantOf(e)) != nil)
}

// LimitsRateOf reports whether starting e counts towards a rate limit.
func (lim *Limiter) LimitsRateOf(e *storagev1.Execution) bool {
	if !lim.any {
		return false
	}
	queue := lim.limitsOf(queueOf(e))
	return queue.GetRate() != nil || queue.GetKeyRate() != nil && e.Template.GetFairnessKey() != "" || lim.limitsOf(tenantOf(e)) != nil
}

// CountLease counts a lease that began or ended.
func (lim *Limiter) CountLease(e *storagev1.Execution, by int) {
	if r := lim.leaseCounts; r != nil {
		r.add(e, by)
	}
}

// running returns the lease counts, scanning the leased rows on first use.
func (lim *Limiter) running() *running {
	if lim.leaseCounts == nil {
		r := &running{queues: map[string]int{}, keys: map[keys.Fairness]int{}}
		search.ScanLeases(lim.Tx, func(e *storagev1.Execution) bool {
			r.add(e, 1)
			return true
		})
		lim.leaseCounts = r
	}
	return lim.leaseCounts
}

// permitsOf returns the shard's permits for the current generation (era) of the
// limits, or nil.
func (lim *Limiter) permitsOf(n limitName, l *storagev1.Limits) *storagev1.Permits {
	if p := lim.shares[n]; p != nil && p.Era == l.Era {
		return p
	}
	return nil
}

// Admits reports whether limits let e start now.
func (lim *Limiter) Admits(e *storagev1.Execution) bool {
	if !lim.any {
		return true
	}
	queue := queueOf(e)
	if l := lim.limitsOf(queue); l != nil {
		p := lim.permitsOf(queue, l)
		switch {
		case l.Concurrency > 0 && lim.running().queues[queue.name] >= int(p.GetConcurrency()):
			return false
		case l.Rate != nil && paceOfPermits(l, p).Left(p.GetBucket(), lim.Tx.Stamp) < 1:
			return false
		case e.Template.GetFairnessKey() == "":
		case l.KeyConcurrency > 0 && lim.running().keys[keyOf(e)] >= int(l.KeyConcurrency):
			return false
		case l.KeyRate != nil && PaceOf(l.KeyRate, 1, 1).Left(lim.keyBucket(e), lim.Tx.Stamp) < 1:
			return false
		}
	}
	tenant := tenantOf(e)
	if l := lim.limitsOf(tenant); l != nil {
		p := lim.permitsOf(tenant, l)
		return paceOfPermits(l, p).Left(p.GetBucket(), lim.Tx.Stamp) >= 1
	}
	return true
}

// Charge takes one start from each rate limit that applies to e.
func (lim *Limiter) Charge(e *storagev1.Execution) {
	if !lim.any {
		return
	}
	for _, n := range [...]limitName{queueOf(e), tenantOf(e)} {
		l := lim.limitsOf(n)
		if l.GetRate() == nil {
			continue
		}
		p := lim.shares[n].CloneVT()
		p.Bucket = paceOfPermits(l, p).after(p.Bucket, lim.Tx.Stamp, 1)
		lim.putPermits(n, p)
	}
	if l := lim.limitsOf(queueOf(e)); l.GetKeyRate() != nil && e.Template.GetFairnessKey() != "" {
		lim.chargeKey(e, PaceOf(l.KeyRate, 1, 1))
	}
}

// putPermits replaces permits, in memory until the entry ends.
func (lim *Limiter) putPermits(n limitName, p *storagev1.Permits) {
	lim.shares[n] = p
	lim.used[n] = true
}

// Forget removes the permits and grants of a deleted queue or tenant.
func (lim *Limiter) Forget(of storagev1.LimitOf, name string) {
	lim.Tx.Delete(keys.Grants(of, name))
	if n := (limitName{of, name}); lim.shares[n] != nil {
		delete(lim.shares, n)
		delete(lim.used, n)
		lim.Tx.Delete(keys.Permits(of, name))
	}
}

// Save writes the permits that the entry has changed, each once.
func (lim *Limiter) Save() {
	if len(lim.used) == 0 {
		return
	}
	for _, n := range sortedNames(lim.used) {
		p := lim.shares[n]
		lim.Tx.Put(keys.Permits(n.of, n.name), p)
		lim.Tx.Effects.Permits = append(lim.Tx.Effects.Permits, result.PermitRef{Of: n.of, Name: n.name, Permits: p})
	}
	clear(lim.used)
}

func (lim *Limiter) keyBucket(e *storagev1.Execution) *storagev1.Bucket {
	name := keyOf(e)
	return readBucket(lim.Tx, keys.Bucket(&name))
}

// chargeKey takes one start from a fairness key's bucket. The row is removed once the
// bucket is full again.
func (lim *Limiter) chargeKey(e *storagev1.Execution, p Pace) {
	name := keyOf(e)
	key := keys.Bucket(&name)
	b := p.after(readBucket(lim.Tx, key), lim.Tx.Stamp, 1)
	lim.Tx.Put(key, b)
	lim.Expiry.Put(bucketFullMS(p, b), keys.ExpireBucket, key[1:])
	lim.Tx.Effects.KeyBuckets = append(lim.Tx.Effects.KeyBuckets,
		result.KeyBucketRef{Queue: name.Queue, Tenant: name.Tenant, Key: name.Key, Bucket: b})
}

// SweepBucket removes a fairness key's bucket if it is full.
func (lim *Limiter) SweepBucket(atMS int64, key []byte) {
	b := readBucket(lim.Tx, key)
	if b == nil {
		return
	}
	k := keys.Read(key, keys.KindPermit)
	k.Byte()
	l := settings.QueueLimits(lim.Settings.Queues[k.Name()])
	if l.GetKeyRate() == nil {
		lim.Tx.Delete(key)
		return
	}
	switch full := bucketFullMS(PaceOf(l.KeyRate, 1, 1), b); {
	case full <= atMS:
		lim.Tx.Delete(key)
	default:
		lim.Expiry.Put(full, keys.ExpireBucket, key[1:])
	}
}

// Take applies a new grant. Leases in excess of it continue, and are reported in
// the result.
func (lim *Limiter) Take(c *storagev1.PermitItem) result.Item {
	n := limitName{c.Of, c.Name}
	l := lim.limitsOf(n)
	if l == nil || l.Era != c.Era {
		return result.Item{Refusal: result.Refuse(result.Moved, "the limits of %q on this shard are not of generation %d", c.Name, c.Era)}
	}
	p := lim.permitsOf(n, l)
	if p == nil || p.Version < c.Version {
		next := &storagev1.Permits{Era: c.Era, Version: c.Version, Concurrency: c.Concurrency, Parts: c.Parts}
		if l.Rate != nil {
			next.Bucket = lim.carryBucket(l, p, next, c.NextMs)
		}
		p = next
		lim.putPermits(n, p)
	}
	taken := &storagev1.PermitsTaken{Shard: lim.Tx.Shard, Version: p.Version, Concurrency: p.Concurrency, Parts: p.Parts}
	if l.Concurrency > 0 {
		taken.Concurrency = max(p.Concurrency, uint32(lim.running().queues[n.name]))
	}
	if l.Rate != nil {
		taken.NextMs = nextStart(l, p, lim.Tx.Stamp)
	}
	return result.Item{Taken: taken}
}

// carryBucket returns the bucket for new permits. It keeps the old bucket's level if
// the shard had a share of the rate. Otherwise the first start is at firstMS, or later
// if the coordinator has not yet learned of starts made here.
func (lim *Limiter) carryBucket(l *storagev1.Limits, old, next *storagev1.Permits, firstMS int64) *storagev1.Bucket {
	switch {
	case old.GetParts() > 0:
		return paceOfPermits(l, old).after(old.Bucket, lim.Tx.Stamp, 0)
	case next.Parts > 0:
		return paceOfPermits(l, next).from(lim.Tx.Stamp, max(firstMS, nextStart(l, old, lim.Tx.Stamp)))
	default:
		return old.GetBucket()
	}
}

type limitName struct {
	of   storagev1.LimitOf
	name string
}

// running counts leased executions by queue and by fairness key.
type running struct {
	queues map[string]int
	keys   map[keys.Fairness]int
}

// Scan calls fn for the shard's parts of limits until it returns false.
func Scan(r rows.Reader, fn func(result.PermitRef) bool) {
	rows.ScanPrefix(r, []byte{keys.KindPermit, keys.PermitOwn}, func(key, value []byte) bool {
		of, name, ok := keys.ParsePermits(key)
		if !ok {
			panic(keys.Corrupt(key))
		}
		p := &storagev1.Permits{}
		rows.MustDecode(key, value, p.UnmarshalVT)
		return fn(result.PermitRef{Of: of, Name: name, Permits: p})
	})
}

// ScanKeyBuckets calls fn for the token bucket of each fairness key of a queue until it returns false.
func ScanKeyBuckets(r rows.Reader, queue string, fn func(result.KeyBucketRef) bool) {
	rows.ScanPrefix(r, keys.AppendName([]byte{keys.KindPermit, keys.PermitBucket}, queue), func(key, value []byte) bool {
		k := keys.Read(key, keys.KindPermit)
		k.Byte()
		ref := result.KeyBucketRef{Queue: k.Name(), Tenant: k.Name(), Key: k.Name(), Bucket: &storagev1.Bucket{}}
		if !k.End() {
			panic(keys.Corrupt(key))
		}
		rows.MustDecode(key, value, ref.Bucket.UnmarshalVT)
		return fn(ref)
	})
}

func queueOf(e *storagev1.Execution) limitName {
	return limitName{storagev1.LimitOf_LIMIT_OF_QUEUE, e.Template.GetQueue()}
}

func tenantOf(e *storagev1.Execution) limitName {
	return limitName{storagev1.LimitOf_LIMIT_OF_TENANT, e.Tenant}
}

func keyOf(e *storagev1.Execution) keys.Fairness {
	return keys.Fairness{Queue: e.Template.GetQueue(), Tenant: e.Tenant, Key: e.Template.GetFairnessKey()}
}

func (r *running) add(e *storagev1.Execution, by int) {
	queue, key := e.Template.GetQueue(), keyOf(e)
	if r.queues[queue] += by; r.queues[queue] == 0 {
		delete(r.queues, queue)
	}
	if key.Key == "" {
		return
	}
	if r.keys[key] += by; r.keys[key] == 0 {
		delete(r.keys, key)
	}
}

// paceOfPermits returns the pace of the shard's share of a rate. If p is nil, the
// bucket never fills.
func paceOfPermits(l *storagev1.Limits, p *storagev1.Permits) Pace {
	return PaceOf(l.Rate, p.GetParts(), RateParts(l.Rate))
}

// readBucket returns a fairness key's bucket, or nil, which means a full one.
func readBucket(r rows.Reader, key []byte) *storagev1.Bucket {
	return rows.Get[storagev1.Bucket](r, key)
}

// bucketFullMS returns a time by which an unused bucket is full. It is rounded up to a
// minute, so that one expiry row serves many starts.
func bucketFullMS(p Pace, b *storagev1.Bucket) int64 {
	full := b.AtMs + (p.most-b.Level+p.inc-1)/p.inc
	return (full/bound.MinuteMS + 1) * bound.MinuteMS
}

func sortedNames(names map[limitName]bool) []limitName {
	return slices.SortedFunc(maps.Keys(names), func(x, y limitName) int {
		return cmp.Or(cmp.Compare(x.of, y.of), cmp.Compare(x.name, y.name))
	})
}

// Revoke makes the shares of all limits be granted again. Each shard may have lost a
// different part of its log. A shard would ignore the grants of a coordinator that is behind
// it, and a coordinator would never repeat a grant that a shard has confirmed and then lost.
// Token buckets are kept, so that a rate limit remembers its last start.
func Revoke(s rows.State) {
	var revoked []rows.Row
	Scan(s, func(p result.PermitRef) bool {
		none := &storagev1.Permits{Era: p.Permits.Era, Bucket: p.Permits.Bucket}
		revoked = append(revoked, rows.Row{Key: keys.Permits(p.Of, p.Name), Value: rows.MustEncode(none.MarshalVT())})
		return true
	})
	for _, r := range revoked {
		s.Set(r.Key, r.Value)
	}
	grants := []byte{keys.KindPermit, keys.PermitGrants}
	s.DeleteRange(grants, keys.PrefixEnd(grants))
}
