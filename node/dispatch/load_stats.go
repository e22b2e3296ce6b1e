package dispatch

import (
	"maps"
	"slices"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxTallyEntries bounds the number of entries in a tally.
	maxTallyEntries = 1024
	// Starts are counted over the last minute, in startPeriods periods of length startPeriod.
	startPeriods = 6
	startPeriod  = 10 * time.Second
)

// Party identifies a tenant or, if Key is set, one of the tenant's fairness keys in a queue.
type Party struct{ Tenant, Queue, Key string }

// Load describes the activity of a Party. Started counts the leases granted in the last minute, including the current
// ten-second period. Ready counts the executions that are waiting for a worker. Both may be too low when there are many
// parties.
type Load struct{ Started, Ready int64 }

// tally counts executions by Party in bounded memory. Counts are exact up to maxTallyEntries entries. Beyond that the
// smallest are dropped and restart from zero, so no count is ever too high and the largest survive. all is the total,
// including dropped entries. Guarded by Dispatcher.mu.
type tally struct {
	all int64
	of  map[Party]int64
}

// add adds n, which may be negative, to a tenant and to its fairness key if there is one.
func (t *tally) add(queue, tenant, key string, n int64) {
	if t.of == nil {
		t.of = map[Party]int64{}
	}
	t.all = max(0, t.all+n)
	t.addTo(Party{Tenant: tenant}, n)
	if key != "" {
		t.addTo(Party{tenant, queue, key}, n)
	}
}

// addLeases counts leases. Consecutive leases of one flow, which are common in batches, are added together.
func (t *tally) addLeases(leases []*storagev1.Execution) {
	for len(leases) > 0 {
		first, same := leases[0], 1
		queue, key := first.Template.GetQueue(), first.Template.GetFairnessKey()
		for same < len(leases) && leases[same].Tenant == first.Tenant && leases[same].Template.GetQueue() == queue &&
			leases[same].Template.GetFairnessKey() == key {
			same++
		}
		t.add(queue, first.Tenant, key, int64(same))
		leases = leases[same:]
	}
}

func (t *tally) addTo(p Party, n int64) {
	if n += t.of[p]; n <= 0 {
		delete(t.of, p)
		return
	}
	if t.of[p] = n; len(t.of) > maxTallyEntries {
		t.shrink()
	}
}

// shrink drops the half of the entries with the smallest counts.
func (t *tally) shrink() {
	median := slices.Sorted(maps.Values(t.of))[len(t.of)/2]
	maps.DeleteFunc(t.of, func(_ Party, n int64) bool { return n < median })
	maps.DeleteFunc(t.of, func(_ Party, n int64) bool { return n == median && len(t.of) > maxTallyEntries/2 })
}

// starts is a ring of tallies of the leases granted in the latest periods. Guarded by Dispatcher.mu.
type starts [startPeriods]struct {
	number int64
	tally
}

func periodOf(at time.Time) int64 { return at.UnixMilli() / startPeriod.Milliseconds() }

// count adds leases that were granted at the given time.
func (s *starts) count(leases []*storagev1.Execution, at time.Time) {
	number := periodOf(at)
	p := &s[number%startPeriods]
	if p.number != number {
		p.number, p.tally = number, tally{}
	}
	p.addLeases(leases)
}

// Loads returns the load of each tenant and fairness key in the shards led here, and the total. It holds the lock only
// while it copies one tally at a time.
func (d *Dispatcher) Loads() (loads map[Party]Load, all Load) {
	loads = map[Party]Load{}
	d.mu.Lock()
	led, last := slices.Clone(d.shards.led), periodOf(d.cfg.Clock())
	d.mu.Unlock()
	for i := range d.polls.starts {
		d.mu.Lock()
		started := d.polls.starts[i].tally.clone()
		if d.polls.starts[i].number <= last-startPeriods {
			started = tally{}
		}
		d.mu.Unlock()
		all.Started += started.all
		for p, n := range started.of {
			l := loads[p]
			l.Started += n
			loads[p] = l
		}
	}
	for _, sh := range led {
		d.mu.Lock()
		waiting := sh.waiting.clone()
		if sh.dropped {
			waiting = tally{}
		}
		d.mu.Unlock()
		all.Ready += waiting.all
		for p, n := range waiting.of {
			l := loads[p]
			l.Ready += n
			loads[p] = l
		}
	}
	return loads, all
}

func (t *tally) clone() tally { return tally{t.all, maps.Clone(t.of)} }
