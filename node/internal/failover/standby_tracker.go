package failover

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
)

// trackEvery is how often a replica's lag is measured.
const trackEvery = 250 * time.Millisecond

// StandbyReplicas is the part of replica.Host that a StandbyTracker uses.
type StandbyReplicas interface {
	Status() []replica.Status
	StatusOf(shard uint32) (replica.Status, bool)
	Read(ctx context.Context, shard uint32, stale bool) error
}

// StandbyClock is the part of the node's clock that a StandbyTracker uses.
type StandbyClock interface {
	Now() int64
	// MayFire reports whether the time is trusted.
	MayFire() bool
}

// StandbyTracker measures how far this node's replicas are behind. It notes the time and then makes a linearizable read. When that
// returns, the replica has every write that was acknowledged before the noted time, and is said to be covered up to it. Unlike the
// age of a stale read, this includes the time in transit, so a failover can report it as the possible loss.
//
// A clock that is ahead would overstate the times, so the tracker forgets them while the clock is not trusted.
type StandbyTracker struct {
	replicas StandbyReplicas
	shards   *shard.LiveMap
	clock    StandbyClock
	wake     loop.Signal

	mu       sync.Mutex
	isActive bool
	covered  map[uint32]int64
	// reading has the shards with a read in flight.
	reading map[uint32]bool
}

// NewStandbyTracker returns an inactive tracker that starts with the covered times in saved, which may be nil.
func NewStandbyTracker(replicas StandbyReplicas, shards *shard.LiveMap, clock StandbyClock, saved *ControlCopy) *StandbyTracker {
	t := &StandbyTracker{
		replicas: replicas, shards: shards, clock: clock, wake: loop.NewSignal(), covered: map[uint32]int64{}, reading: map[uint32]bool{},
	}
	if saved != nil {
		maps.Copy(t.covered, saved.CoveredMS)
		maps.DeleteFunc(t.covered, func(_ uint32, ms int64) bool { return ms > clock.Now() }) // the clock has been set back since
	}
	return t
}

// SetActive starts or stops the measurements. The covered times stay valid either way.
func (t *StandbyTracker) SetActive(isActive bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isActive = isActive
	t.wake.Notify()
}

func (t *StandbyTracker) active() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isActive
}

// CoveredMS returns a time before which every acknowledged write is in this node's replica of a shard. It returns 0 if there is no
// replica, or if it has never caught up.
func (t *StandbyTracker) CoveredMS(shard uint32) int64 {
	if s, _ := t.replicas.StatusOf(shard); !s.HasRows() {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.coveredLocked(shard)
}

// coveredLocked falls back on the shard's ancestors, because a child begins with all that its parent ever acknowledged.
func (t *StandbyTracker) coveredLocked(shard uint32) int64 {
	if ms, ok := t.covered[shard]; ok {
		return ms
	}
	if split, isChild := t.shards.Current().BirthOf(shard); isChild {
		return t.coveredLocked(split.Parent)
	}
	return 0
}

// Covered returns CoveredMS for each replica on this node.
func (t *StandbyTracker) Covered() map[uint32]int64 {
	covered := map[uint32]int64{}
	for _, s := range t.replicas.Status() {
		covered[s.Shard] = t.CoveredMS(s.Shard)
	}
	return covered
}

// Run measures while the tracker is active, until ctx ends. It calls report after starting each round.
func (t *StandbyTracker) Run(ctx context.Context, report func()) error {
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
func (t *StandbyTracker) beginRound() (due []uint32) {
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

func (t *StandbyTracker) measure(ctx context.Context, shard uint32) {
	notedMS := t.clock.Now()
	err := t.replicas.Read(ctx, shard, false)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.reading, shard)
	if err == nil && t.clock.MayFire() {
		t.covered[shard] = notedMS
	}
}
