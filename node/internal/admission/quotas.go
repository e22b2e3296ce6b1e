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

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// usageTTL is for how long what a node has told is taken for true: messages may be lost.
const usageTTL = 3 * time.Second

// maxStartWait is how long new work is kept from a lone node at most until all of its shards are led: one that stays away must not
// stop the others.
const maxStartWait = 30 * time.Second

// quotaLookupTimeout is how long a node that starts waits for the control plane to say whether there are quotas; then it takes it that there are.
const quotaLookupTimeout = time.Second

// quotas adds up what tenants with a quota have in the whole cluster, and says at the door which new work has no room. Of the shards
// led here the sum is exact, calls under way included; what other nodes lead is as they last told, and what was let in here for
// them since.
type quotas struct {
	self string
	read func(shard uint32) ([]fsm.UsageRef, error)
	// uncounted rouses what counts usages from before metering.
	uncounted loop.Signal

	// partial: the node is alone and has not yet led all of its shards, whose number that is, since it began.
	partial atomic.Bool
	shards  int
	began   time.Time
	// awaitingPeers: the node is one of several and may not know yet what the others have; see hear.
	awaitingPeers atomic.Bool

	// busy is false as long as no tenant has a quota.
	busy    atomic.Bool
	refused atomic.Uint64

	mu sync.Mutex
	// All below is guarded by mu. unread are shards led here, by the epoch, whose rows are still to be read.
	unread map[uint32]uint64
	// led is by shard and tenant, without usage for what is metered no more; told by store and tenant.
	led      map[uint32]map[string]fsm.UsageRef
	reported map[string]map[string]*reportedUsage
	// taken is by tenant.
	taken map[string]*reservation
}

// reservation is what calls have taken that have no answer yet.
type reservation struct {
	usage fsm.Usage
	// ended, if somebody waits for it, is closed when one of them has its answer.
	ended chan struct{}
}

// reportedUsage is what another node has told of a tenant, and what was let in here for its shards since.
type reportedUsage struct {
	balance
	until time.Time
	since fsm.Usage
}

// balance is how a tenant stands against its quota.
type balance struct {
	version  uint64
	quota    *storagev1.Quota
	usage    fsm.Usage
	counting bool
}

// add takes in another part of the cluster. The newest settings count.
func (s *balance) add(other *balance) {
	if other.version > s.version {
		s.version, s.quota = other.version, other.quota
	}
	s.usage.Add(other.usage, 1)
	s.counting = s.counting || other.counting
}

// full says which figure of the quota leaves no room for work; empty: none.
func (s *balance) full(tenant string, work fsm.Usage) string {
	for _, f := range [...]struct {
		have int64
		most uint64
		what string
		asks bool
	}{
		{s.usage.PendingJobs, s.quota.GetMaxPendingJobs(), "pending jobs", work.PendingJobs > 0},
		{s.usage.ReadyExecutions, s.quota.GetMaxReadyExecutions(), "ready executions", true},
		{s.usage.StoredBytes, s.quota.GetMaxStoredBytes(), "stored bytes", true},
	} {
		if f.asks && f.most > 0 && f.have >= int64(f.most) {
			return fmt.Sprintf("tenant %q has %d of %d %s; wait until it has less, or raise its quota", tenant, f.have, f.most, f.what)
		}
	}
	return ""
}

// starting says that the sums still lack shards: new work would find room that is not there.
func (q *quotas) starting() bool {
	return q.awaitingPeers.Load() || q.partial.Load() && time.Since(q.began) < maxStartWait
}

// awaitPeers ends unheard: at once if no tenant has a quota, else when all shards are led and their leaders have told since. It waits for
// that no longer than usageTTL from the first leader on, before which no work could be taken anyway.
func (q *quotas) awaitPeers(ctx context.Context, tenants func(context.Context) ([]*storagev1.TenantSettings, error), leaders func() []string) {
	defer q.awaitingPeers.Store(false)
	asking, cancel := context.WithTimeout(ctx, quotaLookupTimeout)
	defer cancel()
	all, err := tenants(asking)
	if err == nil && !slices.ContainsFunc(all, func(t *storagev1.TenantSettings) bool { return fsm.QuotaOf(t) != nil }) {
		return
	}
	if loop.Until(ctx, func() bool { return len(leaders()) > 0 }) != nil {
		return
	}
	ctx, cancel = context.WithTimeout(ctx, usageTTL)
	defer cancel()
	if loop.Until(ctx, func() bool { return len(leaders()) == q.shards }) != nil {
		return
	}
	led := time.Now()
	_ = loop.Until(ctx, func() bool { return q.reportedSince(led, leaders()) }) // who is silent is not waited for any longer
}

// reportedSince says whether all of these stores but this one have told something after an instant.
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

// established says that this node leads shard from now on. Its rows are read by whoever needs them first.
func (q *quotas) established(shard uint32, epoch uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unread[shard], q.led[shard] = epoch, map[string]fsm.UsageRef{}
	q.busy.Store(true)
	if len(q.led) == q.shards {
		q.partial.Store(false)
	}
}

func (q *quotas) steppedDown(shard uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.unread, shard)
	delete(q.led, shard)
}

// applied takes in what an entry changed.
func (q *quotas) applied(shard uint32, refs []fsm.UsageRef) {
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

// learnLed is called locked.
func (q *quotas) learnLed(shard uint32, ref fsm.UsageRef) {
	if q.led[shard] == nil {
		return
	}
	q.led[shard][ref.Tenant] = ref
	if ref.Usage != nil && !ref.Usage.Counted {
		q.uncounted.Notify()
	}
}

// readNew reads the rows of shards that have come to this node. What entries have brought since is not older than they are.
func (q *quotas) readNew() error {
	q.mu.Lock()
	unread := maps.Clone(q.unread)
	q.mu.Unlock()
	for shard, epoch := range unread {
		refs, err := q.read(shard)
		if errors.Is(err, store.ErrReplaced) {
			continue // led no more, as will be told
		}
		if err != nil {
			return fmt.Errorf("read usage in shard %d: %w", shard, err)
		}
		q.mu.Lock()
		if q.unread[shard] == epoch {
			delete(q.unread, shard)
			for _, ref := range refs {
				if _, has := q.led[shard][ref.Tenant]; !has {
					q.learnLed(shard, ref)
				}
			}
		}
		q.mu.Unlock()
	}
	return nil
}

// learn takes in what a store has told at an instant.
func (q *quotas) learn(store string, reported *clusterv1.MeteredTenants, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.busy.Store(true)
	if q.reported[store] == nil {
		q.reported[store] = map[string]*reportedUsage{}
	}
	for _, t := range reported.GetTenants() {
		q.reported[store][t.GetTenant()] = &reportedUsage{until: now.Add(usageTTL), balance: balance{
			version: t.GetVersion(), quota: t.GetQuota(), usage: fsm.UsageOf(t.GetUsage()), counting: !t.GetUsage().GetCounted(),
		}}
	}
}

// ledOf sums up the shards led here; without a quota the tenant is metered in none. Locked.
func (q *quotas) ledOf(tenant string) (s balance) {
	for _, refs := range q.led {
		ref, ok := refs[tenant]
		if !ok || ref.Usage == nil {
			continue
		}
		s.add(&balance{
			version: ref.Settings.GetVersion(), quota: ref.Settings.GetQuota(), usage: leastUsage(ref.Usage), counting: !ref.Usage.Counted,
		})
	}
	return s
}

// leastUsage is what a shard has at least. Until it is counted its row has only what has changed since the quota was set, which
// may be less than nothing.
func leastUsage(row *storagev1.Usage) fsm.Usage {
	return fsm.Usage{PendingJobs: max(row.PendingJobs, 0), ReadyExecutions: max(row.ReadyExecutions, 0), StoredBytes: max(row.StoredBytes, 0)}
}

// of sums up the cluster. Locked.
func (q *quotas) of(tenant string, now time.Time) balance {
	s := q.ledOf(tenant)
	for _, tenants := range q.reported {
		if t := tenants[tenant]; t != nil && now.Before(t.until) {
			s.add(&t.balance)
			s.usage.Add(t.since, 1)
		}
	}
	return s
}

func nothingTaken(bool) {}

// await is take, but waits up to patience while only calls under way leave no room: some may make nothing.
func (q *quotas) await(
	ctx context.Context, timeout time.Duration, leader, tenant string, work fsm.Usage,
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

// take takes room for work that comes for a shard of leader. If there is none, but calls under way may give some back, ended is
// closed when one of them has its answer.
func (q *quotas) take(leader, tenant string, work fsm.Usage, now time.Time) (full string, done func(made bool), ended <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.of(tenant, now)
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
	return "", func(made bool) { q.give(leader, tenant, work, made) }, nil
}

// give gives back what a call took. What it made stands in the usages now, or will when leader tells next.
func (q *quotas) give(leader, tenant string, work fsm.Usage, made bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.taken[tenant]
	taken.usage.Add(work, -1)
	if taken.ended != nil {
		close(taken.ended)
		taken.ended = nil
	}
	if taken.usage == (fsm.Usage{}) {
		delete(q.taken, tenant)
	}
	if !made || leader == "" || leader == q.self {
		return
	}
	if q.reported[leader] == nil {
		q.reported[leader] = map[string]*reportedUsage{}
	}
	if q.reported[leader][tenant] == nil { // the quota is so new that it has not told yet
		q.reported[leader][tenant] = &reportedUsage{until: time.Now().Add(usageTTL)}
	}
	q.reported[leader][tenant].since.Add(work, 1)
}

// metered are the tenants metered in the shards led here, by name. What nobody tells any more is forgotten.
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

// toCount are the shards led here in which something was not counted yet.
func (q *quotas) toCount() (shards []uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for shard, refs := range q.led {
		for _, ref := range refs {
			if ref.Usage != nil && !ref.Usage.Counted {
				shards = append(shards, shard)
				break
			}
		}
	}
	slices.Sort(shards)
	return shards
}
