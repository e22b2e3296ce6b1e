package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// maxCountedJobs limits the jobs per shard that are counted by tenant; see shard.Budget. The deadline is checked every countStep jobs.
	maxCountedJobs = 200_000
	countStep      = 10_000
	// countTime limits the counting for one response, so that it arrives within the caller's statusTimeout.
	countTime = time.Second
	// maxReportedTenants limits the tenants per shard in a response.
	maxReportedTenants = 1000
)

// countTenants adds the number of jobs per tenant to each shard in led. The shards share countTime equally.
func (st *Status) countTenants(ctx context.Context, led []*clusterv1.ShardStatus) error {
	until, limit := time.Now().Add(countTime), shard.Budget(maxCountedJobs, len(st.Local.Map.Shards()))
	for i, s := range led {
		now := time.Now()
		end := now.Add(until.Sub(now) / time.Duration(len(led)-i))
		proceed := func() bool { return ctx.Err() == nil && time.Now().Before(end) }
		err := st.Local.Snapshot(s.GetId(), func(r rows.Reader) error {
			s.Tenants = countShard(r, limit, countStep, proceed)
			return nil
		})
		switch {
		case errors.Is(err, store.ErrReplaced):
			s.Tenants = nil // this node no longer leads the shard
		case shard.IsCorrupt(err):
			s.Tenants = nil // the status must still show the alarm
		case err != nil:
			return err
		}
	}
	return nil
}

// countShard counts up to limit jobs of a shard by tenant, step jobs at a time. It stops early if proceed, which is called before
// each step, returns false.
func countShard(r rows.Reader, limit, step int, proceed func() bool) *clusterv1.ShardTenants {
	res := &clusterv1.ShardTenants{}
	var cursor []byte
	for read := 0; ; {
		if read >= limit || !proceed() {
			res.More = true
			if n := len(res.Loads); n > 0 {
				res.Loads[n-1].More = true // the uncounted jobs may belong to the same tenant
			}
			break
		}
		budget := min(step, limit-read)
		counts, next := query.CountTenants(r, cursor, budget)
		for _, c := range counts {
			if n := len(res.Loads); n > 0 && res.Loads[n-1].Tenant == c.Tenant {
				res.Loads[n-1].Jobs += c.Jobs
				continue
			}
			res.Loads = append(res.Loads, &clusterv1.TenantLoad{Tenant: c.Tenant, Jobs: c.Jobs})
		}
		if next == nil {
			break
		}
		read, cursor = read+budget, next
	}
	slices.SortFunc(res.Loads, func(a, b *clusterv1.TenantLoad) int {
		return cmp.Or(cmp.Compare(b.Jobs, a.Jobs), cmp.Compare(a.Tenant, b.Tenant))
	})
	if len(res.Loads) > maxReportedTenants {
		res.Loads, res.More = res.Loads[:maxReportedTenants], true
	}
	return res
}

// sumTenants returns the top tenants by their jobs in all shards, and the number of shards that were not counted completely. More
// is set for a tenant whose count is only a lower bound.
func sumTenants(shards []uint32, counts map[uint32]*clusterv1.ShardTenants, top int) (list []backend.TenantLoad, uncounted int) {
	sums := map[string]*backend.TenantLoad{}
	for _, c := range counts {
		for _, l := range c.GetLoads() {
			sum := sums[l.GetTenant()]
			if sum == nil {
				sum = &backend.TenantLoad{Tenant: l.GetTenant()}
				sums[l.GetTenant()] = sum
			}
			sum.Jobs += l.GetJobs()
			sum.More = sum.More || l.GetMore()
		}
	}
	for _, sum := range sums {
		list = append(list, *sum)
	}
	slices.SortFunc(list, func(a, b backend.TenantLoad) int {
		return cmp.Or(cmp.Compare(b.Jobs, a.Jobs), cmp.Compare(a.Tenant, b.Tenant))
	})
	list = list[:min(top, len(list))]
	for _, shard := range shards {
		c := counts[shard]
		if c != nil && !c.GetMore() {
			continue
		}
		uncounted++
		reported := map[string]bool{}
		for _, l := range c.GetLoads() {
			reported[l.GetTenant()] = true
		}
		for i := range list {
			list[i].More = list[i].More || !reported[list[i].Tenant]
		}
	}
	return list, uncounted
}
