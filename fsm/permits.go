package fsm

import (
	"cmp"
	"maps"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A queue, or a tenant, may be limited: in how many of its executions are leased at once, and how many start in a time, in the
// whole cluster. Each shard has a part of that, its permits, and leases nothing beyond them; grants.go says who gives them
// out. What is leased is counted from the leased rows, not kept: no permit can leak. Fairness keys are limited within each
// shard; what has none is not.
//
// Only claims look at limits: what is limited is not leased as it fires.

// limited is what a machine keeps of limits.
type limited struct {
	// any: some queue or tenant has limits.
	any bool
	// permits are the shard's own, used those that the entry has changed.
	permits map[limitName]*storagev1.Permits
	used    map[limitName]bool
	// running counts leases; nil until somebody asks.
	running *running
}

type limitName struct {
	of   storagev1.LimitOf
	name string
}

// running counts what is leased.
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
	prefix := []byte{KindPermit, permitOwn}
	r.Scan(prefix, PrefixEnd(prefix), func(key, value []byte) bool {
		of, name, ok := parsePermitKey(key)
		if !ok {
			panic(corrupt(key))
		}
		p := &storagev1.Permits{}
		mustDecode(key, value, p.UnmarshalVT)
		return fn(PermitRef{Of: of, Name: name, Permits: p})
	})
}

// ScanKeyBuckets calls fn for what fairness keys have left of their rates until it returns false.
func ScanKeyBuckets(r Reader, fn func(KeyBucketRef) bool) {
	prefix := []byte{KindPermit, permitKey}
	r.Scan(prefix, PrefixEnd(prefix), func(key, value []byte) bool {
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

// countLimits looks whether anything is limited after settings changed.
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

// QueueLimits are those in force of a queue; nil: it has none.
func QueueLimits(q *storagev1.QueueSettings) *storagev1.Limits {
	l := q.GetLimits()
	if l == nil || q.Deleted || l.Concurrency == 0 && l.Rate == nil && l.KeyConcurrency == 0 && l.KeyRate == nil {
		return nil
	}
	return l
}

// TenantLimits are those in force of a tenant; nil: it has none.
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

// limits says whether limits are to be looked at before e starts.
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

// running counts the leased rows when it is first asked.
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

// permitsOf are the shard's of this era; nil: none yet.
func (m *Machine) permitsOf(n limitName, l *storagev1.Limits) *storagev1.Permits {
	if p := m.limited.permits[n]; p != nil && p.Era == l.Era {
		return p
	}
	return nil
}

// admits says whether limits let e start now.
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

// paceOfPermits is how fast what a shard has of a rate fills; p may be nil: then it never does.
func paceOfPermits(l *storagev1.Limits, p *storagev1.Permits) Pace {
	return PaceOf(l.Rate, p.GetParts(), RateParts(l.Rate))
}

// charge takes a start off the rates.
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

// readBucket reads a fairness key's bucket; nil: it is full.
func readBucket(r Reader, key []byte) *storagev1.Bucket {
	value, ok := r.Get(key)
	if !ok {
		return nil
	}
	b := &storagev1.Bucket{}
	mustDecode(key, value, b.UnmarshalVT)
	return b
}

// chargeKey takes a start off a fairness key's rate. Its row goes when the bucket is full again.
func (a *apply) chargeKey(e *storagev1.Execution, p Pace) {
	name := keyOf(e)
	key := keyBucketKey(&name)
	b := p.after(readBucket(a.s, key), a.stamp, 1)
	a.s.Set(key, mustEncode(b.MarshalVT()))
	a.putExpiry(bucketFullMS(p, b), expireBucket, key[1:])
	a.effects.KeyBuckets = append(a.effects.KeyBuckets, KeyBucketRef{name.queue, name.tenant, name.key, b})
}

// bucketFullMS is when a bucket that nothing is taken from is looked at: it is full then. In whole minutes, so that one
// row of the index serves many starts.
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

// setPermits takes grants. What is leased beyond them goes on, and is told.
func (a *apply) setPermits(c *storagev1.SetPermits) Result {
	if len(c.Items) > MaxBatch {
		return Result{Refusal: refuseField("items", "more than %d", MaxBatch)}
	}
	items := make([]Item, len(c.Items))
	for i, item := range c.Items {
		items[i] = a.takePermits(item)
	}
	return Result{Items: items}
}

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

// carryBucket is the bucket of new permits: that of the old ones as it stands, or one that begins, when the keeper says, who may
// not have heard yet what started here.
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

// nextStart is when the next one may start out of what the shard has, or had, of the rate.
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
