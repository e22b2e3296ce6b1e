package fsm

import (
	"cmp"
	"maps"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Queues and tenants can have cluster-wide concurrency and rate limits. Each shard has
// a share of a limit, its permits, and grants no leases beyond them; grants.go
// describes how shares are assigned. Concurrency is counted from the leased rows
// rather than stored, so permits cannot leak. Limits on fairness keys apply within
// each shard, and not to executions without a key.
//
// Only Claim commands check limits, so an execution subject to one is never leased
// directly when it fires.

// limited is a Machine's cached state for limits.
type limited struct {
	// any is true if any queue or tenant has limits.
	any bool
	// permits are this shard's permits, and used marks those that the current entry
	// changed.
	permits map[limitName]*storagev1.Permits
	used    map[limitName]bool
	// running counts leases. It is computed on first use.
	running *running
}

type limitName struct {
	of   storagev1.LimitOf
	name string
}

// running counts leased executions by queue and by fairness key.
type running struct {
	queues map[string]int
	keys   map[keyName]int
}

// keyName is a fairness key of a tenant in a queue.
type keyName struct{ queue, tenant, key string }

func (m *Machine) loadPermits(r Reader) {
	m.limited.permits, m.limited.used = map[limitName]*storagev1.Permits{}, map[limitName]bool{}
	ScanPermits(r, func(p PermitRef) bool {
		m.limited.permits[limitName{p.Of, p.Name}] = p.Permits
		return true
	})
	m.countLimits()
}

// ScanPermits calls fn for the shard's parts of limits until it returns false.
func ScanPermits(r Reader, fn func(PermitRef) bool) {
	scanUnder(r, []byte{KindPermit, permitOwn}, func(key, value []byte) bool {
		of, name, ok := parsePermitKey(key)
		if !ok {
			panic(corrupt(key))
		}
		p := &storagev1.Permits{}
		mustDecode(key, value, p.UnmarshalVT)
		return fn(PermitRef{Of: of, Name: name, Permits: p})
	})
}

// ScanKeyBuckets calls fn for the token bucket of each fairness key until it returns
// false.
func ScanKeyBuckets(r Reader, fn func(KeyBucketRef) bool) {
	scanUnder(r, []byte{KindPermit, permitKey}, func(key, value []byte) bool {
		k := readKey(key, KindPermit)
		k.byte()
		ref := KeyBucketRef{Queue: k.name(), Tenant: k.name(), Key: k.name(), Bucket: &storagev1.Bucket{}}
		if !k.end() {
			panic(corrupt(key))
		}
		mustDecode(key, value, ref.Bucket.UnmarshalVT)
		return fn(ref)
	})
}

// parsePermitKey reads the key of permits or grants.
func parsePermitKey(key []byte) (of storagev1.LimitOf, name string, ok bool) {
	k := readKey(key, KindPermit)
	what := k.byte()
	of, name = storagev1.LimitOf(k.byte()), k.name()
	return of, name, k.end() && (what == permitOwn || what == permitGrants)
}

// countLimits recomputes m.limited.any after a change of settings.
func (m *Machine) countLimits() {
	m.limited.any = false
	for _, q := range m.queues {
		m.limited.any = m.limited.any || QueueLimits(q) != nil
	}
	for _, t := range m.tenants {
		m.limited.any = m.limited.any || TenantLimits(t) != nil
	}
	if !m.limited.any {
		m.limited.running = nil
	}
}

// QueueLimits returns the limits in effect for a queue, or nil.
func QueueLimits(q *storagev1.QueueSettings) *storagev1.Limits {
	l := q.GetLimits()
	if l == nil || q.Deleted || l.Concurrency == 0 && l.Rate == nil && l.KeyConcurrency == 0 && l.KeyRate == nil {
		return nil
	}
	return l
}

// TenantLimits returns the limits in effect for a tenant, or nil.
func TenantLimits(t *storagev1.TenantSettings) *storagev1.Limits {
	l := t.GetLimits()
	if l.GetRate() == nil || t.Deleting || t.Deleted {
		return nil
	}
	return l
}

func (m *Machine) limitsOf(n limitName) *storagev1.Limits {
	switch n.of {
	case storagev1.LimitOf_LIMIT_OF_QUEUE:
		return QueueLimits(m.queues[n.name])
	case storagev1.LimitOf_LIMIT_OF_TENANT:
		return TenantLimits(m.tenants[n.name])
	default:
		return nil
	}
}

func queueOf(e *storagev1.Execution) limitName {
	return limitName{storagev1.LimitOf_LIMIT_OF_QUEUE, e.Template.GetQueue()}
}

func tenantOf(e *storagev1.Execution) limitName {
	return limitName{storagev1.LimitOf_LIMIT_OF_TENANT, e.Tenant}
}

func keyOf(e *storagev1.Execution) keyName {
	return keyName{e.Template.GetQueue(), e.Tenant, e.Template.GetFairnessKey()}
}

// limits reports whether any limits must be checked before e starts.
func (m *Machine) limits(e *storagev1.Execution) bool {
	return m.limited.any && (m.limitsOf(queueOf(e)) != nil || m.limitsOf(tenantOf(e)) != nil)
}

// runs counts a lease that began or ended.
func (m *Machine) runs(e *storagev1.Execution, by int) {
	if r := m.limited.running; r != nil {
		r.add(e, by)
	}
}

func (r *running) add(e *storagev1.Execution, by int) {
	queue, key := e.Template.GetQueue(), keyOf(e)
	if r.queues[queue] += by; r.queues[queue] == 0 {
		delete(r.queues, queue)
	}
	if key.key == "" {
		return
	}
	if r.keys[key] += by; r.keys[key] == 0 {
		delete(r.keys, key)
	}
}

// running returns the lease counts, scanning the leased rows on first use.
func (a *apply) running() *running {
	l := &a.m.limited
	if l.running == nil {
		r := &running{queues: map[string]int{}, keys: map[keyName]int{}}
		ScanLeases(a.s, func(e *storagev1.Execution) bool {
			r.add(e, 1)
			return true
		})
		l.running = r
	}
	return l.running
}

// permitsOf returns the shard's permits for the current generation (era) of the
// limits, or nil.
func (m *Machine) permitsOf(n limitName, l *storagev1.Limits) *storagev1.Permits {
	if p := m.limited.permits[n]; p != nil && p.Era == l.Era {
		return p
	}
	return nil
}

// admits reports whether limits let e start now.
func (a *apply) admits(e *storagev1.Execution) bool {
	if !a.m.limited.any {
		return true
	}
	queue := queueOf(e)
	if l := a.m.limitsOf(queue); l != nil {
		p := a.m.permitsOf(queue, l)
		switch {
		case l.Concurrency > 0 && a.running().queues[queue.name] >= int(p.GetConcurrency()):
			return false
		case l.Rate != nil && paceOfPermits(l, p).Left(p.GetBucket(), a.stamp) < 1:
			return false
		case e.Template.GetFairnessKey() == "":
		case l.KeyConcurrency > 0 && a.running().keys[keyOf(e)] >= int(l.KeyConcurrency):
			return false
		case l.KeyRate != nil && PaceOf(l.KeyRate, 1, 1).Left(a.keyBucket(e), a.stamp) < 1:
			return false
		}
	}
	tenant := tenantOf(e)
	if l := a.m.limitsOf(tenant); l != nil {
		p := a.m.permitsOf(tenant, l)
		return paceOfPermits(l, p).Left(p.GetBucket(), a.stamp) >= 1
	}
	return true
}

// paceOfPermits returns the pace of the shard's share of a rate. If p is nil, the
// bucket never fills.
func paceOfPermits(l *storagev1.Limits, p *storagev1.Permits) Pace {
	return PaceOf(l.Rate, p.GetParts(), RateParts(l.Rate))
}

// charge takes one start from each rate limit that applies to e.
func (a *apply) charge(e *storagev1.Execution) {
	if !a.m.limited.any {
		return
	}
	for _, n := range [...]limitName{queueOf(e), tenantOf(e)} {
		l := a.m.limitsOf(n)
		if l.GetRate() == nil {
			continue
		}
		p := a.m.limited.permits[n].CloneVT()
		p.Bucket = paceOfPermits(l, p).after(p.Bucket, a.stamp, 1)
		a.putPermits(n, p)
	}
	if l := a.m.limitsOf(queueOf(e)); l.GetKeyRate() != nil && e.Template.GetFairnessKey() != "" {
		a.chargeKey(e, PaceOf(l.KeyRate, 1, 1))
	}
}

// putPermits replaces permits, in memory until the entry ends.
func (a *apply) putPermits(n limitName, p *storagev1.Permits) {
	a.m.limited.permits[n] = p
	a.m.limited.used[n] = true
}

// savePermits writes the permits that the entry has changed, each once.
func (a *apply) savePermits() {
	l := &a.m.limited
	if len(l.used) == 0 {
		return
	}
	for _, n := range sortedNames(l.used) {
		p := l.permits[n]
		a.s.Set(PermitKey(n.of, n.name), mustEncode(p.MarshalVT()))
		a.effects.Permits = append(a.effects.Permits, PermitRef{Of: n.of, Name: n.name, Permits: p})
	}
	clear(l.used)
}

func (a *apply) keyBucket(e *storagev1.Execution) *storagev1.Bucket {
	name := keyOf(e)
	return readBucket(a.s, keyBucketKey(&name))
}

// readBucket returns a fairness key's bucket, or nil, which means a full one.
func readBucket(r Reader, key []byte) *storagev1.Bucket {
	return getRow[storagev1.Bucket](r, key)
}

// chargeKey takes one start from a fairness key's bucket. The row is removed once the
// bucket is full again.
func (a *apply) chargeKey(e *storagev1.Execution, p Pace) {
	name := keyOf(e)
	key := keyBucketKey(&name)
	b := p.after(readBucket(a.s, key), a.stamp, 1)
	a.s.Set(key, mustEncode(b.MarshalVT()))
	a.putExpiry(bucketFullMS(p, b), expireBucket, key[1:])
	a.effects.KeyBuckets = append(a.effects.KeyBuckets, KeyBucketRef{name.queue, name.tenant, name.key, b})
}

// bucketFullMS returns a time by which an unused bucket is full. It is rounded up to a
// minute, so that one expiry row serves many starts.
func bucketFullMS(p Pace, b *storagev1.Bucket) int64 {
	full := b.AtMs + (p.most-b.Level+p.inc-1)/p.inc
	return (full/minuteMS + 1) * minuteMS
}

// sweepBucket removes a fairness key's bucket if it is full.
func (a *apply) sweepBucket(atMS int64, key []byte) {
	b := readBucket(a.s, key)
	if b == nil {
		return
	}
	k := readKey(key, KindPermit)
	k.byte()
	l := QueueLimits(a.m.queues[k.name()])
	if l.GetKeyRate() == nil {
		a.s.Delete(key)
		return
	}
	switch full := bucketFullMS(PaceOf(l.KeyRate, 1, 1), b); {
	case full <= atMS:
		a.s.Delete(key)
	default:
		a.putExpiry(full, expireBucket, key[1:])
	}
}

// takePermits applies a new grant. Leases in excess of it continue, and are reported in
// the result.
func (a *apply) takePermits(c *storagev1.PermitItem) Item {
	n := limitName{c.Of, c.Name}
	l := a.m.limitsOf(n)
	if l == nil || l.Era != c.Era {
		return Item{Refusal: refuse(Moved, "the limits of %q on this shard are not of generation %d", c.Name, c.Era)}
	}
	p := a.m.permitsOf(n, l)
	if p == nil || p.Version < c.Version {
		next := &storagev1.Permits{Era: c.Era, Version: c.Version, Concurrency: c.Concurrency, Parts: c.Parts}
		if l.Rate != nil {
			next.Bucket = a.carryBucket(l, p, next, c.NextMs)
		}
		p = next
		a.putPermits(n, p)
	}
	taken := &storagev1.PermitsTaken{Shard: a.m.shard, Version: p.Version, Concurrency: p.Concurrency, Parts: p.Parts}
	if l.Concurrency > 0 {
		taken.Concurrency = max(p.Concurrency, uint32(a.running().queues[n.name]))
	}
	if l.Rate != nil {
		taken.NextMs = a.nextStart(l, p)
	}
	return Item{Taken: taken}
}

// carryBucket returns the bucket for new permits. It keeps the old bucket's level if
// the shard had a share of the rate. Otherwise the first start is at firstMS, or later
// if the coordinator has not yet learned of starts made here.
func (a *apply) carryBucket(l *storagev1.Limits, old, next *storagev1.Permits, firstMS int64) *storagev1.Bucket {
	switch {
	case old.GetParts() > 0:
		return paceOfPermits(l, old).after(old.Bucket, a.stamp, 0)
	case next.Parts > 0:
		return paceOfPermits(l, next).from(a.stamp, max(firstMS, a.nextStart(l, old)))
	default:
		return old.GetBucket()
	}
}

// nextStart returns when the shard's current or former share of the rate allows the
// next start.
func (a *apply) nextStart(l *storagev1.Limits, p *storagev1.Permits) int64 {
	if p.GetBucket() == nil {
		return 0
	}
	at, _ := PaceOf(l.Rate, max(p.Parts, 1), RateParts(l.Rate)).NextMS(p.Bucket, a.stamp, 1)
	return at
}

func sortedNames(names map[limitName]bool) []limitName {
	return slices.SortedFunc(maps.Keys(names), func(x, y limitName) int {
		return cmp.Or(cmp.Compare(x.of, y.of), cmp.Compare(x.name, y.name))
	})
}
