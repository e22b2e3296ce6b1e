package shard

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
)

// Split records the division of a shard. The parent's slots below Pivot go to the heir and the rest to the other child. The parent
// is then retired, and its id is never used again.
type Split struct {
	Parent, Heir, Other uint32
	Pivot               uint16
	// Version is that of the first map with the children.
	Version uint64
}

// ChildOf returns the child that receives a slot of the parent.
func (s Split) ChildOf(slot uint16) uint32 {
	if slot < s.Pivot {
		return s.Heir
	}
	return s.Other
}

// Apply returns the map after a split. The split must have the next version, so that a node that has missed a split cannot derive a
// map that differs from everyone else's.
func (m *Map) Apply(s Split) (*Map, error) {
	switch highest := m.ids[len(m.ids)-1]; {
	case s.Version != m.version+1:
		return nil, fmt.Errorf("split of shard %d: map version %d does not follow version %d", s.Parent, s.Version, m.version)
	case !m.Has(s.Parent):
		return nil, fmt.Errorf("split of shard %d: the shard is not in map version %d", s.Parent, m.version)
	case s.Heir == s.Other || min(s.Heir, s.Other) <= highest:
		return nil, fmt.Errorf("split of shard %d: the children %d and %d need different ids above %d", s.Parent, s.Heir, s.Other, highest)
	}
	slots := m.SlotsOf(s.Parent)
	if len(slots) == 0 || s.Pivot <= slots[0] || s.Pivot > slots[len(slots)-1] {
		return nil, fmt.Errorf("split of shard %d: pivot %d leaves a child without slots", s.Parent, s.Pivot)
	}
	next := &Map{version: s.Version, slots: new(*m.slots), first: m.First(), splits: slices.Clip(append(m.splits, s))}
	for _, slot := range slots {
		next.slots[slot] = s.ChildOf(slot)
	}
	at := slices.Index(m.ids, s.Parent)
	next.ids = slices.Clip(slices.Concat(m.ids[:at], m.ids[at+1:], []uint32{min(s.Heir, s.Other), max(s.Heir, s.Other)}))
	return next, nil
}

// WithSplits returns m, which has no ancestry, with the splits that led to it. It returns an error if they cannot have done so.
func (m *Map) WithSplits(splits []Split) (*Map, error) {
	ids, slots := slices.Clone(m.ids), *m.slots
	for _, s := range slices.Backward(splits) {
		for _, list := range [][]uint32{ids, slots[:]} {
			for i, id := range list {
				if id == s.Heir || id == s.Other {
					list[i] = s.Parent
				}
			}
		}
	}
	slices.Sort(ids)
	replayed, err := NewMap(m.version-uint64(len(splits)), slices.Compact(ids), slots)
	for i := 0; err == nil && i < len(splits); i++ {
		replayed, err = replayed.Apply(splits[i])
	}
	if err == nil && (*replayed.slots != *m.slots || !slices.Equal(replayed.ids, m.ids)) {
		return nil, fmt.Errorf("slot map: version %d is not the result of its splits", m.version)
	}
	return replayed, err
}

// Splits returns the past splits, oldest first. The caller must not change the slice.
func (m *Map) Splits() []Split { return m.splits }

// First returns the map before the first split. Its shards are the original shards, which lease tokens name.
func (m *Map) First() *Map {
	if m.first == nil {
		return m
	}
	return m.first
}

// OriginalOf returns the shard of the first map from which a shard descends.
func (m *Map) OriginalOf(id uint32) uint32 {
	for _, s := range slices.Backward(m.splits) {
		if s.Heir == id || s.Other == id {
			id = s.Parent
		}
	}
	return id
}

// SplitOf returns the split that retired a shard, if there is one.
func (m *Map) SplitOf(parent uint32) (Split, bool) {
	return m.findSplit(func(s Split) bool { return s.Parent == parent })
}

// BirthOf returns the split that created a shard, if there is one.
func (m *Map) BirthOf(child uint32) (Split, bool) {
	return m.findSplit(func(s Split) bool { return s.Heir == child || s.Other == child })
}

func (m *Map) findSplit(match func(Split) bool) (Split, bool) {
	if i := slices.IndexFunc(m.splits, match); i >= 0 {
		return m.splits[i], true
	}
	return Split{}, false
}

// IsRetired reports whether a shard has been split.
func (m *Map) IsRetired(id uint32) bool {
	if m.Has(id) {
		return false
	}
	_, ok := m.SplitOf(id)
	return ok
}

// Descendants returns the current shards that hold a shard's slots, in order of slot. That is the shard itself if it is current, and
// nothing if it is unknown.
func (m *Map) Descendants(id uint32) []uint32 {
	if m.Has(id) {
		return []uint32{id}
	}
	if s, ok := m.SplitOf(id); ok {
		return append(m.Descendants(s.Heir), m.Descendants(s.Other)...)
	}
	return nil
}

// HeirOf returns the current shard that has inherited what a split does not divide, such as the event log and the audit records.
// That is the shard itself unless it is retired.
func (m *Map) HeirOf(id uint32) uint32 {
	for _, s := range m.splits {
		if s.Parent == id {
			id = s.Heir
		}
	}
	return id
}

// SlotsOf returns the slots of a current or retired shard in ascending order.
func (m *Map) SlotsOf(id uint32) (slots []uint16) {
	owners := m.Descendants(id)
	for slot := range uint16(keys.Slots) {
		if slices.Contains(owners, m.slots[slot]) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// LogOf returns the id of the event log of a current or retired shard. A log has the id of the shard that began it, and passes to
// that shard's heirs.
func (m *Map) LogOf(id uint32) uint32 {
	for _, s := range slices.Backward(m.splits) {
		if s.Heir == id {
			id = s.Parent
		}
	}
	return id
}

// Logs returns the ids of the event logs in the order of a cursor's positions: those of the original shards, then one for each
// split. A later map only appends to the list. HeirOf returns the shard that holds a log.
func (m *Map) Logs() []uint32 {
	logs := slices.Clone(m.First().ids)
	for _, s := range m.splits {
		logs = append(logs, s.Other)
	}
	return logs
}
