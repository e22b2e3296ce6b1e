package admission

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// usageTTL is how long a node's usage report stays valid. Reports must expire, because the message that replaces one may be
// lost.
const usageTTL = 3 * time.Second

// maxStartWait limits how long a single node rejects new work while it does not yet lead all of its shards. One shard that fails
// to start must not block the others.
const maxStartWait = 30 * time.Second

// quotaLookupTimeout is how long a starting node waits for the control plane to report whether any tenant has a quota. After
// that it assumes that one has.
const quotaLookupTimeout = time.Second

// quotas sums the cluster-wide usage of each tenant that has a quota, and decides whether new work fits. For the shards that
// this node leads the sum is exact, and includes requests in flight. For other shards it is their leader's last report, plus the
// work that this node has admitted for them since. It is safe for concurrent use.
type quotas struct {
	self   string
	shards *shard.LiveMap
	read   func(shard uint32) ([]result.UsageRef, error)
	// dueTimers counts a tenant's due jobs that the usage rows do not count as ready yet. It locks the dispatcher, after mu.
	dueTimers func(tenant string) int64
	// leaderOf returns the store that leads a shard, or "".
	leaderOf func(shard uint32) string
	// uncounted wakes Controller.CountUsage.
	uncounted loop.Signal

	// partial is true on a single node until it has led all of its shards at once. began is the time of the node's start.
	partial atomic.Bool
	began   time.Time
	// awaitingPeers is true on a node of a cluster until awaitPeers returns.
	awaitingPeers atomic.Bool

	// busy is false while no tenant is known to have a quota and no shard is unread. TakeQuota then takes no lock.
	busy    atomic.Bool
	refused atomic.Uint64

	mu sync.Mutex
	// All fields below are guarded by mu. unread has the epoch of each newly led shard whose usage rows have not been read yet.
	unread map[uint32]uint64
	// led has the usage in the shards that this node leads, by shard and tenant. Usage is nil for a tenant whose quota was removed.
	// reported has the usage on other nodes, by store and tenant.
	led      map[uint32]map[string]result.UsageRef
	reported map[string]map[string]*reportedUsage
	split    splitUsage
	// maybeUncounted includes every entry of led whose earlier usage has not been counted yet.
	maybeUncounted map[shardTenant]bool
	// taken has the reservations by tenant.
	taken map[string]*reservation
}

type shardTenant struct {
	shard  uint32
	tenant string
}

// reservation is the quota that a tenant's requests in flight have reserved.
type reservation struct {
	usage rows.Usage
	// ended is closed when one of those requests finishes. It is nil while nobody waits for that.
	ended chan struct{}
}

// reportedUsage is another node's report about a tenant, valid until the given time. since is the work that this node has
// admitted for that node's shards after the report.
type reportedUsage struct {
	balance
	until time.Time
	since rows.Usage
}

// balance is a tenant's quota and its usage in some part of the cluster. version is that of the settings with the quota, and
// counting is true while the usage is incomplete.
type balance struct {
	version  uint64
	quota    *storagev1.Quota
	usage    rows.Usage
	counting bool
}

// add adds the usage in another part of the cluster. The quota with the higher version wins.
func (s *balance) add(other *balance) {
	if other.version > s.version {
		s.version, s.quota = other.version, other.quota
	}
	s.usage.Add(other.usage, 1)
	s.counting = s.counting || other.counting
}

// full describes the limit of the quota that prevents work from being accepted. It returns "" if there is none.
func (s *balance) full(tenant string, work rows.Usage) string {
	for _, f := range [...]struct {
		used    int64
		limit   uint64
		unit    string
		applies bool
	}{
		{s.usage.PendingJobs, s.quota.GetMaxPendingJobs(), "pending jobs", work.PendingJobs > 0},
		{s.usage.ReadyExecutions, s.quota.GetMaxReadyExecutions(), "ready executions", true},
		{s.usage.StoredBytes, s.quota.GetMaxStoredBytes(), "stored bytes", true},
	} {
		if f.applies && f.limit > 0 && f.used >= int64(f.limit) {
			return fmt.Sprintf("tenant %q has %d of %d %s; wait until it has less, or raise its quota", tenant, f.used, f.limit, f.unit)
		}
	}
	return ""
}

// starting reports whether shards are still missing from the sums, so that new work could exceed a quota unnoticed.
func (q *quotas) starting() bool {
	if q.partial.Load() { // a node that starts during a split may lead the children before its map has them
		q.mu.Lock()
		q.checkPartial()
		q.mu.Unlock()
	}
	return q.awaitingPeers.Load() || q.partial.Load() && time.Since(q.began) < maxStartWait
}

// awaitPeers clears awaitingPeers. It does so at once if no tenant has a quota, and otherwise when every shard has a leader and
// each leader has reported since. It waits at most usageTTL, counted from when the first leader is known, because no work could
// be accepted before that anyway.
func (q *quotas) awaitPeers(
	ctx context.Context, tenants func(context.Context) ([]*storagev1.TenantSettings, error), leaders func(shards []uint32) []string,
) {
	defer q.awaitingPeers.Store(false)
	lookup, cancel := context.WithTimeout(ctx, quotaLookupTimeout)
	defer cancel()
	all, err := tenants(lookup)
	if err == nil && !slices.ContainsFunc(all, func(t *storagev1.TenantSettings) bool { return settings.QuotaOf(t) != nil }) {
		return
	}
	if loop.Until(ctx, func() bool { return len(leaders(q.shards.Shards())) > 0 }) != nil {
		return
	}
	ctx, cancel = context.WithTimeout(ctx, usageTTL)
	defer cancel()
	var shards []uint32
	if loop.Until(ctx, func() bool {
		shards = q.shards.Shards()
		return len(leaders(shards)) == len(shards)
	}) != nil {
		return
	}
	led := time.Now()
	_ = loop.Until(ctx, func() bool { return q.reportedSince(led, leaders(shards)) }) // on a timeout, continue without the missing reports
}

// reportedSince reports whether each of the stores, except this one, has sent a report after at.
func (q *quotas) reportedSince(at time.Time, stores []string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, store := range stores {
		seen := store == q.self
		for _, t := range q.reported[store] {
			seen = seen || t.until.After(at.Add(usageTTL))
		}
		if !seen {
			return false
		}
	}
	return true
}

// established records that this node now leads shard. The shard's rows are read later, by the first caller of readNew.
func (q *quotas) established(shard uint32, epoch uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unread[shard], q.led[shard] = epoch, map[string]result.UsageRef{}
	q.busy.Store(true)
	q.checkPartial()
}

// checkPartial clears partial if this node leads every shard. q.mu must be held.
func (q *quotas) checkPartial() {
	if q.partial.Load() && !slices.ContainsFunc(q.shards.Shards(), func(id uint32) bool { return q.led[id] == nil }) {
		q.partial.Store(false)
	}
}

// steppedDown forgets a shard that this node no longer leads.
func (q *quotas) steppedDown(shard uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.unread, shard)
	delete(q.led, shard)
	if q.split.hasChild(shard) {
		q.split = splitUsage{}
	}
}

// applied records the usage that a log entry has changed.
func (q *quotas) applied(shard uint32, refs []result.UsageRef) {
	if len(refs) == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.busy.Store(true)
	for _, ref := range refs {
		q.learnLed(shard, ref)
	}
}

// learnLed records a tenant's usage in a shard, if this node leads it. q.mu must be held.
func (q *quotas) learnLed(shard uint32, ref result.UsageRef) {
	if q.led[shard] == nil {
		return
	}
	q.led[shard][ref.Tenant] = ref
	q.split.learn(shard, ref)
	if ref.Usage != nil && !ref.Usage.Counted {
		q.maybeUncounted[shardTenant{shard, ref.Tenant}] = true
		q.uncounted.Notify()
	}
}

// readNew reads the usage rows of newly led shards. It keeps what applied has recorded since the takeover, which is at least as
// recent as the rows.
func (q *quotas) readNew() error {
	q.mu.Lock()
	unread, children, isSplitting := maps.Clone(q.unread), q.split.children, len(q.split.tenants) > 0
	q.mu.Unlock()
	if isSplitting {
		q.checkChildren(children)
	}
	for id, epoch := range unread {
		refs, err := q.read(id)
		if errors.Is(err, store.ErrReplaced) {
			continue // the shard has moved away, and steppedDown will follow
		}
		if shard.IsCorrupt(err) {
			continue // it has raised an alarm, and is read again until it is repaired
		}
		if err != nil {
			return fmt.Errorf("read usage in shard %d: %w", id, err)
		}
		q.mu.Lock()
		if q.unread[id] == epoch {
			delete(q.unread, id)
			for _, ref := range refs {
				if _, has := q.led[id][ref.Tenant]; !has {
					q.learnLed(id, ref)
				}
			}
		}
		q.mu.Unlock()
	}
	return nil
}

// learn records the usage that a store reported at now.
func (q *quotas) learn(store string, reported *clusterv1.MeteredTenants, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.busy.Store(true)
	if q.reported[store] == nil {
		q.reported[store] = map[string]*reportedUsage{}
	}
	for _, t := range reported.GetTenants() {
		q.reported[store][t.GetTenant()] = &reportedUsage{until: now.Add(usageTTL), balance: balance{
			version: t.GetVersion(), quota: t.GetQuota(), usage: rows.UsageOf(t.GetUsage()), counting: !t.GetUsage().GetCounted(),
		}}
	}
}

// ledOf sums a tenant's usage in the shards that this node leads. The result has no quota if none of them meters the tenant.
// q.mu must be held.
func (q *quotas) ledOf(tenant string) (s balance) {
	split := q.split.tenants[tenant]
	if split != nil {
		s = split.balance
	}
	for id, refs := range q.led {
		if ref := refs[tenant]; ref.Usage != nil && (split == nil || !q.split.hasChild(id)) {
			s.add(new(balanceOf(ref)))
		}
	}
	if s.quota.GetMaxReadyExecutions() > 0 {
		s.usage.ReadyExecutions += q.dueTimers(tenant)
	}
	return s
}

// balanceOf returns the balance of a tenant in a shard that meters it.
func balanceOf(ref result.UsageRef) balance {
	return balance{version: ref.Settings.GetVersion(), quota: ref.Settings.GetQuota(), usage: leastUsage(ref.Usage), counting: !ref.Usage.Counted}
}

// leastUsage returns a lower bound of the usage in a shard. Until the earlier usage has been counted, the row has only the
// change since the quota was set, which may be negative.
func leastUsage(row *storagev1.Usage) rows.Usage {
	return rows.Usage{PendingJobs: max(row.PendingJobs, 0), ReadyExecutions: max(row.ReadyExecutions, 0), StoredBytes: max(row.StoredBytes, 0)}
}

// clusterBalance sums a tenant's usage in the whole cluster, without reservations. q.mu must be held.
func (q *quotas) clusterBalance(tenant string, now time.Time) balance {
	s := q.ledOf(tenant)
	for _, tenants := range q.reported {
		if t := tenants[tenant]; t != nil && now.Before(t.until) {
			s.add(&t.balance)
			s.usage.Add(t.since, 1)
		}
	}
	return s
}

// nothingTaken is the done function of a request that has reserved nothing.
func nothingTaken(bool) {}

// await is like take, but waits up to timeout while only reservations are in the way, because their requests may turn out to
// create nothing.
func (q *quotas) await(
	ctx context.Context, timeout time.Duration, leader, tenant string, work rows.Usage,
) (full string, done func(made bool)) {
	full, done, ended := q.take(leader, tenant, work, time.Now())
	if ended != nil && timeout > 0 {
		end := time.NewTimer(timeout)
		defer end.Stop()
		for ended != nil {
			select {
			case <-ended:
				full, done, ended = q.take(leader, tenant, work, time.Now())
			case <-end.C:
				ended = nil
			case <-ctx.Done():
				ended = nil
			}
		}
	}
	if full != "" {
		q.refused.Add(1)
	}
	return full, done
}

// take reserves quota for work in a shard that leader leads. If the work does not fit, full describes why. If only reservations
// are in the way, ended is not nil, and is closed when one of their requests finishes.
func (q *quotas) take(leader, tenant string, work rows.Usage, now time.Time) (full string, done func(made bool), ended <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.clusterBalance(tenant, now)
	if s.quota == nil {
		return "", nothingTaken, nil
	}
	if full := s.full(tenant, work); full != "" {
		return full, nothingTaken, nil
	}
	taken := q.taken[tenant]
	if taken == nil {
		taken = &reservation{}
		q.taken[tenant] = taken
	}
	s.usage.Add(taken.usage, 1)
	if full := s.full(tenant, work); full != "" {
		if taken.ended == nil {
			taken.ended = make(chan struct{})
		}
		return full, nothingTaken, taken.ended
	}
	taken.usage.Add(work, 1)
	return "", func(made bool) { q.release(leader, tenant, work, made) }, nil
}

// release ends a reservation. If the work was created, the usage of a local shard already includes it. For a remote shard it is
// remembered until the leader's next report.
func (q *quotas) release(leader, tenant string, work rows.Usage, made bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.taken[tenant]
	taken.usage.Add(work, -1)
	if taken.ended != nil {
		close(taken.ended)
		taken.ended = nil
	}
	if taken.usage == (rows.Usage{}) {
		delete(q.taken, tenant)
	}
	if !made || leader == "" || leader == q.self {
		return
	}
	if q.reported[leader] == nil {
		q.reported[leader] = map[string]*reportedUsage{}
	}
	if q.reported[leader][tenant] == nil { // the quota is so new that the leader has not reported it yet
		q.reported[leader][tenant] = &reportedUsage{until: time.Now().Add(usageTTL)}
	}
	q.reported[leader][tenant].since.Add(work, 1)
}

// metered returns the tenants that are metered in the shards that this node leads, ordered by name. It also removes expired
// reports and updates q.busy.
func (q *quotas) metered(now time.Time) *clusterv1.MeteredTenants {
	q.mu.Lock()
	defer q.mu.Unlock()
	for store, tenants := range q.reported {
		maps.DeleteFunc(tenants, func(_ string, t *reportedUsage) bool { return now.After(t.until) })
		if len(tenants) == 0 {
			delete(q.reported, store)
		}
	}
	names := map[string]bool{}
	for tenant := range q.split.tenants {
		names[tenant] = true
	}
	for _, refs := range q.led {
		for tenant, ref := range refs {
			if ref.Usage != nil {
				names[tenant] = true
			}
		}
	}
	q.busy.Store(len(names)+len(q.reported)+len(q.unread) > 0)
	list := &clusterv1.MeteredTenants{}
	for _, tenant := range slices.Sorted(maps.Keys(names)) {
		s := q.ledOf(tenant)
		list.Tenants = append(list.Tenants, &clusterv1.MeteredTenant{
			Tenant: tenant, Version: s.version, Quota: s.quota, Usage: &storagev1.Usage{
				Counted: !s.counting, PendingJobs: s.usage.PendingJobs, ReadyExecutions: s.usage.ReadyExecutions, StoredBytes: s.usage.StoredBytes,
			},
		})
	}
	return list
}

// toCount returns, for the shards that this node leads, the tenants whose earlier usage has not been counted yet.
func (q *quotas) toCount() map[uint32][]string {
	q.mu.Lock()
	defer q.mu.Unlock()
	tenants := map[uint32][]string{}
	for of := range q.maybeUncounted {
		if u := q.led[of.shard][of.tenant].Usage; u != nil && !u.Counted {
			tenants[of.shard] = append(tenants[of.shard], of.tenant)
		} else {
			delete(q.maybeUncounted, of)
		}
	}
	return tenants
}
