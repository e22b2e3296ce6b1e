package dispatch

import (
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// tallyMost bounds the parties of a tally.
	tallyMost = 1024
	// startPeriods of startPeriod each are the last minute.
	startPeriods = 6
	startPeriod  = 10 * time.Second
)

// Party is a tenant, or one of its fairness keys in a queue if Key is set.
type Party struct{ Tenant, Queue, Key string }

// Load is what a party has: Started counts the leases that it was granted within the last minute, the running ten seconds
// included, Ready what waits for a worker. It may have more if there are many parties, see tally.
type Load struct{ Started, Ready int64 }

// tally counts by party, exactly as long as there are few. Then those with least are forgotten: one that comes again
// begins anew, so that no count is ever too high, and who has much stays. all counts everything. Guarded by Dispatcher.mu.
type tally struct {
	all int64
	of  map[Party]int64
}

// add counts n more, or less, of a tenant, and of its fairness key if it has one.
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

// addLeases counts n for each lease: one after the other of the same stream at once, which is what batches have.
func (t *tally) addLeases(leases []*storagev1.Execution, n int64) {
	for len(leases) > 0 {
		first, same := leases[0], 1
		queue, key := first.Template.GetQueue(), first.Template.GetFairnessKey()
		for same < len(leases) && leases[same].Tenant == first.Tenant && leases[same].Template.GetQueue() == queue &&
			leases[same].Template.GetFairnessKey() == key {
			same++
		}
		t.add(queue, first.Tenant, key, n*int64(same))
		leases = leases[same:]
	}
}

func (t *tally) addTo(p Party, n int64) {
	if n += t.of[p]; n <= 0 {
		delete(t.of, p)
		return
	}
	if t.of[p] = n; len(t.of) > tallyMost {
		t.shrink()
	}
}

// merge adds what another one has.
func (t *tally) merge(other *tally) {
	if t.of == nil {
		t.of = map[Party]int64{}
	}
	t.all += other.all
	for p, n := range other.of {
		t.addTo(p, n)
	}
}

// shrink forgets the half that has least.
func (t *tally) shrink() {
	median := slices.Sorted(maps.Values(t.of))[len(t.of)/2]
	maps.DeleteFunc(t.of, func(_ Party, n int64) bool { return n < median })
	maps.DeleteFunc(t.of, func(_ Party, n int64) bool { return n == median && len(t.of) > tallyMost/2 })
}

// starts counts leases that were granted, in the latest periods. Guarded by Dispatcher.mu.
type starts [startPeriods]struct {
	number int64
	tally
}

func periodOf(at time.Time) int64 { return at.UnixMilli() / startPeriod.Milliseconds() }

// count adds leases that were granted at an instant.
func (s *starts) count(leases []*storagev1.Execution, at time.Time) {
	number := periodOf(at)
	p := &s[number%startPeriods]
	if p.number != number {
		p.number, p.tally = number, tally{}
	}
	p.addLeases(leases, 1)
}

// waits counts n more, or less, that are ready in a band. Locked.
func (b *band) waits(ref *fsm.ReadyRef, n int64) {
	if !b.uncounted {
		b.sq.shard.waiting.add(ref.Queue, ref.Tenant, ref.FairnessKey, n)
	}
}

// Loads returns what tenants and fairness keys have in the shards led here, and what there is in all. It locks once for each
// tally, which is copied.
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
