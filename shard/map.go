package shard

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/carillon-scheduler/carillon/fsm/keys"
)

// Map is one version of the shard map: a job hashes to a slot, and each slot belongs to one shard. It is immutable. Shard ids need
// not be consecutive.
type Map struct {
	version uint64
	ids     []uint32
	slots   *[keys.Slots]uint32
	// splits led from first to this map. Both are nil before the first split.
	first  *Map
	splits []Split
}

// NewMap returns a map of the shards ids, which must be in ascending order. Every slot must belong to one of them.
func NewMap(version uint64, ids []uint32, slots [keys.Slots]uint32) (*Map, error) {
	if len(ids) == 0 || !slices.IsSorted(ids) {
		return nil, errors.New("slot map has no shards, or its shards are out of order")
	}
	m := &Map{version: version, ids: slices.Clip(slices.Clone(ids)), slots: &slots}
	for slot, id := range slots {
		if !m.Has(id) {
			return nil, fmt.Errorf("slot map: slot %d belongs to shard %d, which does not exist", slot, id)
		}
	}
	return m, nil
}

// EvenMap returns a map that gives the shards equal ranges of slots, in order of id. There must be at least one shard.
func EvenMap(version uint64, ids ...uint32) *Map {
	m := &Map{version: version, ids: slices.Clip(slices.Sorted(slices.Values(ids))), slots: new([keys.Slots]uint32)}
	for slot := range m.slots {
		m.slots[slot] = m.ids[slot*len(ids)/keys.Slots]
	}
	return m
}

// Version orders the maps of one cluster.
func (m *Map) Version() uint64 { return m.version }

// Shards returns the ids of the shards in ascending order. The caller must not change the slice.
func (m *Map) Shards() []uint32 { return m.ids }

// Has reports whether a shard is in the map.
func (m *Map) Has(id uint32) bool {
	_, ok := slices.BinarySearch(m.ids, id)
	return ok
}

// ShardOf returns the shard that holds a job and its executions.
func (m *Map) ShardOf(tenant, jobID string) uint32 {
	return m.slots[keys.Slot(tenant, jobID)]
}

// Slots returns the shard of each slot.
func (m *Map) Slots() [keys.Slots]uint32 { return *m.slots }

// Equal reports whether both maps have the same version and contents.
func (m *Map) Equal(o *Map) bool {
	return m.version == o.version && *m.slots == *o.slots && slices.Equal(m.ids, o.ids) && slices.Equal(m.splits, o.splits)
}

// Current returns m, so that a Map is a Sharding that never changes.
func (m *Map) Current() *Map { return m }

// WithMap calls op with the current map of s, and again with the newer map whenever it fails with *Retired.
func WithMap[T any](s Sharding, op func(*Map) (T, error)) (T, error) {
	for m := s.Current(); ; {
		result, err := op(m)
		if !IsRetired(err) {
			return result, err
		}
		used := m
		if m = s.Current(); m.version <= used.version {
			return result, err
		}
	}
}

// LiveMap holds the newest Map that a node knows. A long-lived part keeps the LiveMap, never a Map or its list of shards. An
// operation calls Current once and uses that version throughout, because two calls may see different versions.
//
// It is safe for concurrent use, and a read is one atomic load. It must be created by NewLiveMap.
type LiveMap struct {
	newest atomic.Pointer[publication]
}

// publication is a map together with the channel that is closed when the map is replaced.
type publication struct {
	m        *Map
	replaced chan struct{}
}

// NewLiveMap returns a LiveMap that holds first.
func NewLiveMap(first *Map) *LiveMap {
	l := &LiveMap{}
	l.newest.Store(&publication{first, make(chan struct{})})
	return l
}

// Current returns the newest map.
func (l *LiveMap) Current() *Map { return l.newest.Load().m }

// Watch returns the newest map, and a channel that is closed when a newer one is published. A slow watcher skips versions.
func (l *LiveMap) Watch() (current *Map, replaced <-chan struct{}) {
	p := l.newest.Load()
	return p.m, p.replaced
}

// Publish makes m the current map if its version is higher, and reports whether it did. Maps may therefore arrive repeatedly and
// in any order.
func (l *LiveMap) Publish(m *Map) bool {
	next := &publication{m, make(chan struct{})}
	for {
		p := l.newest.Load()
		if m.version <= p.m.version {
			return false
		}
		if l.newest.CompareAndSwap(p, next) {
			close(p.replaced)
			return true
		}
	}
}

// Shards returns the shards of the current map.
func (l *LiveMap) Shards() []uint32 { return l.Current().Shards() }

// ShardOf returns a job's shard in the current map.
func (l *LiveMap) ShardOf(tenant, jobID string) uint32 { return l.Current().ShardOf(tenant, jobID) }
