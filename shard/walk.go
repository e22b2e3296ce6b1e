package shard

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
)

// maxWalkTokenBytes leaves room for a key of each generation when a shard is halved down to single slots.
const maxWalkTokenBytes = 13 * maxTokenBytes

// walkEnvelope holds several positions: the list, and then the shard, key length and key of each.
var walkEnvelope = Envelope{Version: 2, Checksum: Checksum}

// Walk is the progress of a list that visits shards one after another, in slot order. It belongs to one call.
//
// Children take their parent's place in that order, and rows keep their keys, so a position in a retired shard applies to each of
// its descendants. For example, if shard 1 splits into 2 and 3 after the token {1, m}, both continue at m. A page that ends in
// shard 2 has the token {2, r}, {1, m}, because shard 3 still needs the parent's key. From shard 3 on, tokens have one position again.
type Walk struct {
	list List
	m    *Map
	rest []uint32
	// starts are the positions of the token. Each is for an ancestor of the shard before it.
	starts []Position
}

// Resume continues a list of shards, which must be current in m and in slot order. It rejects a token for any other shard than
// those and their ancestors, because continuing elsewhere would skip or repeat items. Errors: ErrPageToken, or those of CatchUp.
func (l List) Resume(ctx context.Context, v Viewer, m *Map, shards []uint32, token string) (*Walk, error) {
	if token == "" {
		return &Walk{list: l, m: m, rest: shards}, nil
	}
	starts := l.parsePositions(token)
	if len(starts) == 0 {
		return nil, ErrPageToken
	}
	holders := m.Descendants(starts[0].Shard)
	i := slices.IndexFunc(shards, func(id uint32) bool { return slices.Contains(holders, id) })
	if i < 0 {
		return nil, cmp.Or[error](CatchUp(ctx, v, m, starts[0].Shard), ErrPageToken)
	}
	return &Walk{list: l, m: m, rest: shards[i:], starts: starts}, nil
}

// parsePositions is the inverse of Walk.Token. It returns nil for any other text.
func (l List) parsePositions(token string) (positions []Position) {
	if at, err := l.Parse(token); err == nil {
		return []Position{at}
	}
	if len(token) > maxWalkTokenBytes {
		return nil
	}
	b, ok := walkEnvelope.Open(token)
	if !ok || len(b) < 8 || List(binary.BigEndian.Uint64(b)) != l {
		return nil
	}
	const header = 4 + 2
	for b = b[8:]; len(b) > 0; {
		if len(b) < header {
			return nil
		}
		end := header + int(binary.BigEndian.Uint16(b[4:]))
		if len(b) < end {
			return nil
		}
		positions, b = append(positions, Position{binary.BigEndian.Uint32(b), b[header:end:end]}), b[end:]
	}
	return positions
}

// Rest returns the shards that are not finished.
func (w *Walk) Rest() []uint32 { return w.rest }

// Advance finishes the first shard of Rest.
func (w *Walk) Advance() { w.rest = w.rest[1:] }

// Key returns the key at which the list continues in a shard, or nil for the shard's start.
func (w *Walk) Key(id uint32) []byte {
	if starts := w.startsOf(id); len(starts) > 0 {
		return starts[0].Key
	}
	return nil
}

// startsOf returns the positions with a key that apply to a shard, newest first.
func (w *Walk) startsOf(id uint32) (starts []Position) {
	lineage := Lineage(w.m, id)
	for _, at := range w.starts {
		if len(at.Key) > 0 && slices.Contains(lineage, at.Shard) {
			starts = append(starts, at)
		}
	}
	return starts
}

// Token returns the token that continues at a key in the first shard of Rest.
func (w *Walk) Token(key []byte) string {
	positions := []Position{{w.rest[0], key}}
	if len(w.rest) > 1 { // descendants are adjacent, so a position that any later shard needs applies to the next one
		positions = append(positions, w.startsOf(w.rest[1])...)
	}
	if len(positions) == 1 {
		return w.list.Token(positions[0])
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(w.list))
	for _, at := range positions {
		b = append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(b, at.Shard), uint16(len(at.Key))), at.Key...)
	}
	return walkEnvelope.Seal(b)
}

// InSlotOrder returns the shards of m, with children in the place of their parent. The caller must not change the slice.
func InSlotOrder(m *Map) (ids []uint32) {
	if len(m.Splits()) == 0 {
		return m.Shards()
	}
	for _, id := range m.First().Shards() {
		ids = append(ids, m.Descendants(id)...)
	}
	return ids
}

// Lineage returns a shard and its ancestors, newest first.
func Lineage(m *Map, id uint32) []uint32 {
	ids := []uint32{id}
	for s, ok := m.BirthOf(id); ok; s, ok = m.BirthOf(s.Parent) {
		ids = append(ids, s.Parent)
	}
	return ids
}
