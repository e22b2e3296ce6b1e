package replica

import (
	"cmp"
	"slices"
)

// replicaSet holds a store's running replicas, and selects those that take part in a turn.
type replicaSet struct {
	byID map[uint32]*replica
	// all is sorted by shard. dirty take part in the next turn, and worked took part in the last one.
	all, dirty, worked []*replica
	// version is incremented whenever a replica is added or removed.
	version uint64
	// stopping is true once Core.Stop has been called.
	stopping bool
}

func byShard(a, b *replica) int { return cmp.Compare(a.shard, b.shard) }

func (s *replicaSet) add(r *replica) {
	at, _ := slices.BinarySearchFunc(s.all, r, byShard)
	s.byID[r.shard], s.all = r, slices.Insert(s.all, at, r)
	s.version++
	s.markDirty(r)
}

func (s *replicaSet) remove(r *replica) {
	r.gone = true
	delete(s.byID, r.shard)
	s.all = slices.DeleteFunc(s.all, func(other *replica) bool { return other == r })
	s.dirty = slices.DeleteFunc(s.dirty, func(other *replica) bool { return other == r })
	s.version++
}

// markDirty includes r in the next turn.
func (s *replicaSet) markDirty(r *replica) {
	if !r.dirty {
		r.dirty = true
		s.dirty = append(s.dirty, r)
	}
}

func (s *replicaSet) markAllDirty() {
	for _, r := range s.all {
		s.markDirty(r)
	}
}

// takeDirty returns the replicas of a new turn, sorted by shard. The caller clears each one's dirty flag when it drives it.
func (s *replicaSet) takeDirty() []*replica {
	s.dirty, s.worked = s.worked[:0], s.dirty
	slices.SortFunc(s.worked, byShard)
	return s.worked
}

func (s *replicaSet) logBytes() uint64 {
	total := uint64(0)
	for _, r := range s.all {
		total += r.log.bytes
	}
	return total
}

func (s *replicaSet) cachedBytes() (total uint64) {
	for _, r := range s.all {
		total += r.log.recentBytes
	}
	return total
}

// largestLogs returns all replicas, sorted by descending log size.
func (s *replicaSet) largestLogs() []*replica {
	all := slices.Clone(s.all)
	slices.SortStableFunc(all, func(a, b *replica) int { return cmp.Compare(b.log.bytes, a.log.bytes) })
	return all
}
