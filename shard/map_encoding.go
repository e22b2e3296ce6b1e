package shard

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
)

// The first byte of an encoded map. A release without splits reads only the first format, so it cannot misread a map that has some.
const (
	formatUnsplit = 1
	formatSplit   = 2
)

// maxID is the highest shard id that a store can hold.
const maxID = 1<<32 - 2

// Encode returns the form in which a map is stored and sent. After the format come uvarints: the first map's version, number of
// shards, shard ids and slots, and then, in formatSplit, the number of splits and each one's parent, heir, other child and pivot.
func (m *Map) Encode() []byte {
	b, first := []byte{formatUnsplit}, m.First()
	numbers := slices.Concat([]uint32{uint32(len(first.ids))}, first.ids, first.slots[:])
	if len(m.splits) > 0 {
		b[0], numbers = formatSplit, append(numbers, uint32(len(m.splits)))
	}
	for _, s := range m.splits {
		numbers = append(numbers, s.Parent, s.Heir, s.Other, uint32(s.Pivot))
	}
	b = binary.AppendUvarint(b, first.version)
	for _, n := range numbers {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

// DecodeMap is the inverse of Map.Encode.
func DecodeMap(b []byte) (*Map, error) {
	if len(b) == 0 || b[0] != formatUnsplit && b[0] != formatSplit {
		return nil, errors.New("decode slot map: unknown version")
	}
	format, b, ok := b[0], b[1:], true
	number := func(limit uint64) uint64 {
		n, size := binary.Uvarint(b)
		if ok = ok && size > 0 && n <= limit; !ok {
			return 0
		}
		b = b[size:]
		return n
	}
	id := func() uint32 { return uint32(number(maxID)) }
	version := number(1<<64 - 1)
	ids, slots := make([]uint32, number(keys.Slots)), [keys.Slots]uint32{}
	for _, list := range [][]uint32{ids, slots[:]} {
		for i := range list {
			list[i] = id()
		}
	}
	var splits []Split
	if format == formatSplit {
		for i := range number(keys.Slots) {
			splits = append(splits, Split{Parent: id(), Heir: id(), Other: id(), Pivot: uint16(number(keys.Slots)), Version: version + i + 1})
		}
	}
	if !ok {
		return nil, errors.New("decode slot map: truncated, or a number is out of range")
	}
	if len(b) > 0 {
		return nil, errors.New("decode slot map: unexpected trailing bytes")
	}
	m, err := NewMap(version, ids, slots)
	for i := 0; err == nil && i < len(splits); i++ {
		m, err = m.Apply(splits[i])
	}
	return m, err
}
