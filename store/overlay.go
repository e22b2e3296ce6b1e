package store

import (
	"bytes"
	"slices"
	"unsafe"
)

// overlay holds a shard's uncommitted writes. Rows are indexed by a map for Get, and
// sorted lazily for scans and the flush.
type overlay struct {
	rows []pending
	// index maps keys to rows; it shares the keys' memory.
	index map[string]int32
	// order lists rows by key; the first sorted of them are in order, the others in order of arrival.
	order  []int32
	sorted int
	spare  []int32
	// spans are the range deletes. They shadow the committed rows; rows written before them are absent instead.
	spans []span
}

// pending is a written row. A state of absent is as if the row had not been written: a later range delete covers it, or it
// was created and deleted again.
type pending struct {
	key, value []byte
	state      rowState
	// mayBeNew is true if the first write set the row.
	mayBeNew bool
}

// kind returns the first byte of the row's key, or 0 if that is empty.
func (p *pending) kind() byte {
	if len(p.key) == 0 {
		return 0
	}
	return p.key[0]
}

type rowState uint8

const (
	absent rowState = iota
	present
	deleted
)

// span is a range of a shard's keys, [start, end); a nil end is the end of the shard.
type span struct{ start, end []byte }

func (s span) contains(key []byte) bool {
	return bytes.Compare(key, s.start) >= 0 && (s.end == nil || bytes.Compare(key, s.end) < 0)
}

// overlayKept is the capacity, in rows, that an overlay retains between loop
// iterations.
const overlayKept = 8192

// overlayFewRows is the number of rows up to which reset deletes them from the index one by one. Clearing a map takes time in
// proportion to the largest size that it ever had.
const overlayFewRows = 64

func (o *overlay) empty() bool { return len(o.rows) == 0 && len(o.spans) == 0 }

// write records a row's new state and takes ownership of key and value.
func (o *overlay) write(key, value []byte, state rowState) {
	if i, ok := o.index[string(key)]; ok {
		o.rows[i].value, o.rows[i].state = value, state
		return
	}
	if o.index == nil {
		o.index = make(map[string]int32)
	}
	i := int32(len(o.rows))
	o.rows = append(o.rows, pending{key, value, state, state == present})
	o.order = append(o.order, i)
	o.index[unsafe.String(unsafe.SliceData(key), len(key))] = i
}

// deleteRange removes the rows written so far in the span and shadows the committed ones.
func (o *overlay) deleteRange(s span) {
	o.sort()
	first, last := o.bounds(s)
	for _, i := range o.order[first:last] {
		o.rows[i].value, o.rows[i].state = nil, absent
	}
	o.spans = append(o.spans, s)
}

// get returns a row's state in the overlay: present, deleted, or absent if the overlay
// has no information about it.
func (o *overlay) get(key []byte) (value []byte, state rowState) {
	if i, ok := o.index[string(key)]; ok && o.rows[i].state != absent {
		return o.rows[i].value, o.rows[i].state
	}
	if shadowed(o.spans, key) {
		return nil, deleted
	}
	return nil, absent
}

// appendRows appends the rows in the span to dst, in key order: a copy that later writes leave alone.
func (o *overlay) appendRows(dst []pending, s span) []pending {
	o.sort()
	first, last := o.bounds(s)
	for _, i := range o.order[first:last] {
		if o.rows[i].state != absent {
			dst = append(dst, o.rows[i])
		}
	}
	return dst
}

// reset forgets all writes.
func (o *overlay) reset() {
	if len(o.rows) > overlayKept {
		*o = overlay{}
		return
	}
	if len(o.rows) > overlayFewRows {
		clear(o.index)
	} else {
		for i := range o.rows {
			delete(o.index, string(o.rows[i].key))
		}
	}
	clear(o.rows)
	clear(o.spans)
	o.rows, o.order, o.sorted, o.spans = o.rows[:0], o.order[:0], 0, o.spans[:0]
}

// bounds returns the part of order that lies in the span. Order must be sorted.
func (o *overlay) bounds(s span) (first, last int) {
	first = o.search(o.order, s.start)
	if s.end == nil {
		return first, len(o.order)
	}
	return first, max(first, o.search(o.order, s.end))
}

// search returns the index in order of the first row at or after key.
func (o *overlay) search(order []int32, key []byte) int {
	i, _ := slices.BinarySearchFunc(order, key, func(i int32, key []byte) int { return bytes.Compare(o.rows[i].key, key) })
	return i
}

// sort brings order up to date: what arrived since is sorted by itself and merged in.
func (o *overlay) sort() {
	if o.sorted == len(o.order) {
		return
	}
	arrived := o.order[o.sorted:]
	o.sortRows(arrived)
	if o.sorted > 0 && o.less(arrived[0], o.order[o.sorted-1]) {
		o.merge(arrived)
	}
	o.sorted = len(o.order)
}

// sortRows sorts a part of order. An entry alternates between kinds of rows, but writes most kinds in key order, or nearly so. So many rows
// are first grouped by their kinds, which leaves little to compare.
func (o *overlay) sortRows(order []int32) {
	compare := func(a, b int32) int { return bytes.Compare(o.rows[a].key, o.rows[b].key) }
	if len(order) <= overlayFewRows {
		slices.SortFunc(order, compare)
		return
	}
	var ends [256]int
	for _, i := range order {
		ends[o.rows[i].kind()]++
	}
	start := 0
	for kind, n := range &ends {
		ends[kind], start = start, start+n
	}
	o.spare = append(o.spare[:0], order...)
	for _, i := range o.spare {
		kind := o.rows[i].kind()
		order[ends[kind]] = i
		ends[kind]++
	}
	start = 0
	for _, end := range &ends {
		slices.SortFunc(order[start:end], compare)
		start = end
	}
}

// merge merges the arrived tail of order into its sorted head, from the back. It searches instead of comparing every row, because
// the head may hold the writes of hundreds of entries, and each entry that scans merges its own.
func (o *overlay) merge(arrived []int32) {
	o.spare = append(o.spare[:0], arrived...)
	head := o.sorted
	for tail, row := range slices.Backward(o.spare) {
		if head > 0 && o.less(row, o.order[head-1]) {
			at := o.search(o.order[:head], o.rows[row].key)
			copy(o.order[at+tail+1:], o.order[at:head])
			head = at
		}
		o.order[head+tail] = row
	}
}

func (o *overlay) less(a, b int32) bool { return bytes.Compare(o.rows[a].key, o.rows[b].key) < 0 }

func shadowed(spans []span, key []byte) bool {
	for _, s := range spans {
		if s.contains(key) {
			return true
		}
	}
	return false
}
