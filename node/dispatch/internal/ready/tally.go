package ready

import (
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file counts executions by tenant and fairness key, for the dispatcher's statistics.

const (
	// maxTallyEntries bounds the number of entries in a tally.
	maxTallyEntries = 1024
	// Starts are counted over the last minute, in startPeriods periods of length timing.StartPeriod.
	startPeriods = 6
)

// Tally counts executions by Party in bounded memory. Counts are exact up to maxTallyEntries entries. Beyond that the
// smallest are dropped and restart from zero, so no count is ever too high and the largest survive. All is the total,
// including dropped entries.
type Tally struct {
	All int64
	Of  map[fair.Party]int64
}

// Add adds n, which may be negative, to a tenant and to its fairness key if there is one.
func (t *Tally) Add(queue, tenant, key string, n int64) {
	if t.Of == nil {
		t.Of = map[fair.Party]int64{}
	}
	t.All = max(0, t.All+n)
	t.addTo(fair.Party{Tenant: tenant}, n)
	if key != "" {
		t.addTo(fair.Party{Tenant: tenant, Queue: queue, Key: key}, n)
	}
}

// addLeases counts leases. Consecutive leases of one flow, which are common in batches, are added together.
func (t *Tally) addLeases(leases []*storagev1.Execution) {
	for len(leases) > 0 {
		first, same := leases[0], 1
		queue, key := first.Template.GetQueue(), first.Template.GetFairnessKey()
		for same < len(leases) && leases[same].Tenant == first.Tenant && leases[same].Template.GetQueue() == queue &&
			leases[same].Template.GetFairnessKey() == key {
			same++
		}
		t.Add(queue, first.Tenant, key, int64(same))
		leases = leases[same:]
	}
}

func (t *Tally) addTo(p fair.Party, n int64) {
	if n += t.Of[p]; n <= 0 {
		delete(t.Of, p)
		return
	}
	if t.Of[p] = n; len(t.Of) > maxTallyEntries {
		t.shrink()
	}
}

// shrink drops the half of the entries with the smallest counts.
func (t *Tally) shrink() {
	median := slices.Sorted(maps.Values(t.Of))[len(t.Of)/2]
	maps.DeleteFunc(t.Of, func(_ fair.Party, n int64) bool { return n < median })
	maps.DeleteFunc(t.Of, func(_ fair.Party, n int64) bool { return n == median && len(t.Of) > maxTallyEntries/2 })
}

// Starts is a ring of tallies of the leases granted in the latest periods.
type Starts [startPeriods]struct {
	number int64
	Tally
}

func periodOf(at time.Time) int64 { return at.UnixMilli() / timing.StartPeriod.Milliseconds() }

// Count adds leases that were granted at the given time.
func (s *Starts) Count(leases []*storagev1.Execution, at time.Time) {
	number := periodOf(at)
	p := &s[number%startPeriods]
	if p.number != number {
		p.number, p.Tally = number, Tally{}
	}
	p.addLeases(leases)
}

// Clone returns a copy.
func (t *Tally) Clone() Tally { return Tally{t.All, maps.Clone(t.Of)} }

// Period returns a copy of the tally at index i, which is empty if it is more than a minute old.
func (s *Starts) Period(i int, now time.Time) Tally {
	if s[i].number <= periodOf(now)-startPeriods {
		return Tally{}
	}
	return s[i].Clone()
}

// Backlog counts ready executions by tenant and fairness key, and also by tenant and queue.
type Backlog struct{ ByKey, ByQueue Tally }

// Add adds n, which may be negative.
func (b *Backlog) Add(queue, tenant, key string, n int64) {
	b.ByKey.Add(queue, tenant, key, n)
	if b.ByQueue.All = b.ByKey.All; b.ByQueue.Of == nil {
		b.ByQueue.Of = map[fair.Party]int64{}
	}
	b.ByQueue.addTo(fair.Party{Tenant: tenant, Queue: queue}, n)
}
