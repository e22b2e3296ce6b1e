package admission

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// splitUsage supplies the usage of the two children of a shard that was sealed on this node, until both have been counted.
//
// Their own rows would not do. At first neither child is led. Then the heir has the parent's figures and the other child has zero,
// and as each is counted, the sum is too low or too high until the second follows. splitUsage therefore starts from the parent's
// usage and adds every change in a child except the correction by its count. It is guarded by quotas.mu.
type splitUsage struct {
	// children are the heir and the other child.
	children [2]uint32
	tenants  map[string]*splitTenant
}

type splitTenant struct {
	balance
	// rows and counted are the latest state of each child's usage row.
	rows    [2]rows.Usage
	counted [2]bool
}

func newSplitUsage(split *storagev1.Split, parent map[string]result.UsageRef) splitUsage {
	s := splitUsage{children: [2]uint32{split.Heir, split.Other}, tenants: map[string]*splitTenant{}}
	for tenant, ref := range parent {
		if ref.Usage != nil {
			s.tenants[tenant] = &splitTenant{balance: balanceOf(ref), rows: [2]rows.Usage{rows.UsageOf(ref.Usage)}}
		}
	}
	return s
}

func (s *splitUsage) hasChild(shard uint32) bool { return slices.Contains(s.children[:], shard) }

// learn takes note of a tenant's usage row in a shard.
func (s *splitUsage) learn(shard uint32, ref result.UsageRef) {
	t, i := s.tenants[ref.Tenant], slices.Index(s.children[:], shard)
	if t == nil || i < 0 {
		return
	}
	if ref.Usage == nil || ref.Usage.Counted && t.counted[1-i] {
		delete(s.tenants, ref.Tenant)
		return
	}
	change, row := balance{version: ref.Settings.GetVersion(), quota: ref.Settings.GetQuota()}, rows.UsageOf(ref.Usage)
	if ref.Usage.Counted == t.counted[i] {
		change.usage = row
		change.usage.Add(t.rows[i], -1)
	}
	t.add(&change)
	t.rows[i], t.counted[i] = row, ref.Usage.Counted
}

// sealed is steppedDown for the parent of a split.
func (q *quotas) sealed(split *storagev1.Split) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.split = newSplitUsage(split, q.led[split.Parent])
	delete(q.unread, split.Parent)
	delete(q.led, split.Parent)
}

// checkChildren gives up the usage of a split if another node leads a child, because that node's reports include it.
func (q *quotas) checkChildren(children [2]uint32) {
	if !slices.ContainsFunc(children[:], func(id uint32) bool {
		leader := q.leaderOf(id)
		return leader != "" && leader != q.self
	}) {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.split.children == children {
		q.split = splitUsage{}
	}
}
