package standby

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// trackEvery is how often a replica's lag is measured.
const trackEvery = 250 * time.Millisecond

// Replicas is the part of replica.Host that a Tracker uses.
type Replicas interface {
	Status() []replica.Status
	StatusOf(shard uint32) (replica.Status, bool)
	Read(ctx context.Context, shard uint32, stale bool) error
}

// Clock is the part of the node's clock that a Tracker uses.
type Clock interface {
	Now() int64
	// MayFire reports whether the time is trusted.
	MayFire() bool
}

// Tracker measures how far this node's replicas are behind. It notes the time and then makes a linearizable read. When that
// returns, the replica has every write that was acknowledged before the noted time, and is said to be covered up to it. Unlike the
// age of a stale read, this includes the time in transit, so a failover can report it as the possible loss.
//
// A clock that is ahead would overstate the times, so the Tracker forgets them while the clock is not trusted.
type Tracker struct {
	replicas Replicas
	shards   *shard.LiveMap
	clock    Clock
	wake     loop.Signal

	mu       sync.Mutex
	isActive bool
	covered  map[uint32]int64
	// reading has the shards with a read in flight.
	reading map[uint32]bool
}

// NewTracker returns an inactive Tracker that starts with the covered times in saved, which may be nil.
func NewTracker(replicas Replicas, shards *shard.LiveMap, clock Clock, saved *Copy) *Tracker {
	t := &Tracker{
		replicas: replicas, shards: shards, clock: clock, wake: loop.NewSignal(), covered: map[uint32]int64{}, reading: map[uint32]bool{},
	}
	if saved != nil {
		maps.Copy(t.covered, saved.CoveredMS)
		maps.DeleteFunc(t.covered, func(_ uint32, ms int64) bool { return ms > clock.Now() }) // the clock has been set back since
	}
	return t
}

// SetActive starts or stops the measurements. The covered times stay valid either way.
func (t *Tracker) SetActive(isActive bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isActive = isActive
	t.wake.Notify()
}

func (t *Tracker) active() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isActive
}

// CoveredMS returns a time before which every acknowledged write is in this node's replica of a shard. It returns 0 if there is no
// replica, or if it has never caught up.
func (t *Tracker) CoveredMS(shard uint32) int64 {
	if s, _ := t.replicas.StatusOf(shard); !s.HasRows() {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.coveredLocked(shard)
}

// coveredLocked falls back on the shard's ancestors, because a child begins with all that its parent ever acknowledged.
func (t *Tracker) coveredLocked(shard uint32) int64 {
	if ms, ok := t.covered[shard]; ok {
		return ms
	}
	if split, isChild := t.shards.Current().BirthOf(shard); isChild {
		return t.coveredLocked(split.Parent)
	}
	return 0
}

// Covered returns CoveredMS for each replica on this node.
func (t *Tracker) Covered() map[uint32]int64 {
	covered := map[uint32]int64{}
	for _, s := range t.replicas.Status() {
		covered[s.Shard] = t.CoveredMS(s.Shard)
	}
	return covered
}

// Run measures while the Tracker is active, until ctx ends. It calls report after starting each round.
func (t *Tracker) Run(ctx context.Context, report func()) error {
	var reads sync.WaitGroup
	defer reads.Wait()
	for t.wake.Wait(ctx) {
		for running := true; running && t.active(); running = loop.NextTick(ctx, trackEvery) {
			for _, id := range t.beginRound() {
				reads.Go(func() { t.measure(ctx, id) })
			}
			report()
		}
	}
	return nil
}

// beginRound returns the shards to read. One that is slow does not delay the others.
func (t *Tracker) beginRound() (due []uint32) {
	all := slices.DeleteFunc(t.replicas.Status(), func(s replica.Status) bool { return !s.HasRows() })
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.clock.MayFire() {
		clear(t.covered)
		return nil
	}
	for _, s := range all {
		if !t.reading[s.Shard] {
			t.reading[s.Shard], due = true, append(due, s.Shard)
		}
	}
	return due
}

func (t *Tracker) measure(ctx context.Context, shard uint32) {
	notedMS := t.clock.Now()
	err := t.replicas.Read(ctx, shard, false)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.reading, shard)
	if err == nil && t.clock.MayFire() {
		t.covered[shard] = notedMS
	}
}
