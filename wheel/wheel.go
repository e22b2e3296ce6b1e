// Package wheel implements a hierarchical timing wheel, which tracks many timers and
// finds the ones that are due.
//
// It follows scheme 7 of G. Varghese and T. Lauck, "Hashed and Hierarchical Timing
// Wheels: Data Structures for the Efficient Implementation of a Timer Facility" (SOSP
// 1987). Each level is an array of slots that turns 64 times more slowly than the
// level below. Adding, cancelling and moving an entry take O(1) time, and an entry is
// touched at most once per level before it fires. Eleven levels cover all of int64,
// and a bitmap per level lets the wheel skip empty slots.
//
// The wheel reads no clock and starts no goroutines. Time is an argument, in
// milliseconds or any other unit: the owner sleeps until [Wheel.Next] and then calls
// [Wheel.Advance]. Nothing in it is durable; package node/dispatch rebuilds it from
// stored rows when a node becomes a shard's leader. A Wheel is not safe for concurrent
// use.
//
// The package is not stable: any release may change it.
package wheel

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

const (
	digitBits = 6
	slotCount = 1 << digitBits
	// levelCount digits of six bits cover 66 bits, so that no instant is out of range.
	levelCount = 11
	// overdueSlot holds entries that were added with a time before the wheel's current
	// time.
	overdueSlot = levelCount * slotCount

	chunkBits = 10
	chunkSize = 1 << chunkBits
)

// Handle identifies an entry from Add until it fires or is cancelled. The zero Handle
// identifies no entry.
type Handle uint64

// Wheel holds values of type T until they are due. The zero Wheel is empty and at time
// 0. Starting at the current time with [New] is faster, because entries need not
// cascade down from the top level.
type Wheel[T any] struct {
	// now is the last instant reached. Each entry with at >= now lies at the level of the highest digit in which it
	// differs from now, so that all entries of one instant share a slot, in the order of insertion.
	now      int64
	len      int
	occupied [levelCount]uint64
	slots    [overdueSlot + 1]slot
	// unsorted says that the overdue slot is not in time order.
	unsorted bool

	// Entries live in chunks that never move and are reused: 24 bytes each and the value.
	chunks  []*[chunkSize]entry[T]
	free    uint32
	scratch []uint32
}

// slot is a linked list of entries. earliest is a lower bound on their times, and is
// exact unless an entry was cancelled.
type slot struct {
	head, tail uint32
	earliest   int64
}

// entry is a node in a slot's list or the free list. Its id is its index in chunks
// plus one; 0 means none.
type entry[T any] struct {
	at         int64
	prev, next uint32
	// generation distinguishes this entry's handle from those of earlier entries with
	// the same id.
	generation uint32
	slot       uint16
	live       bool
	value      T
}

// New returns an empty wheel whose current time is now.
func New[T any](now int64) *Wheel[T] { return &Wheel[T]{now: now} }

// Len returns the number of entries.
func (w *Wheel[T]) Len() int { return w.len }

// Cap returns the number of entries for which memory is allocated. It never shrinks.
func (w *Wheel[T]) Cap() int { return len(w.chunks) * chunkSize }

// Add schedules v to fire at the given time. If that has passed, the next Advance
// fires it.
func (w *Wheel[T]) Add(at int64, v T) Handle {
	id := w.allocate()
	e := w.entry(id)
	e.at, e.value, e.live = at, v, true
	w.link(id, e)
	w.len++
	return Handle(uint64(e.generation)<<32 | uint64(id))
}

// Cancel removes an entry. It returns false if it has fired or was cancelled.
func (w *Wheel[T]) Cancel(h Handle) bool {
	id, e := w.find(h)
	if e == nil {
		return false
	}
	w.unlink(e)
	w.release(id, e)
	return true
}

// Next returns a lower bound on the time of the earliest entry; ok is false if the
// wheel is empty. The bound is exact unless the earliest entry of a higher-level slot
// was cancelled. Unless entries were added since, it is later than the time
// of the last Advance, so an owner that sleeps until Next never spins.
func (w *Wheel[T]) Next() (at int64, ok bool) {
	if w.slots[overdueSlot].head != 0 {
		return w.slots[overdueSlot].earliest, true
	}
	level, digit, ok := w.first()
	if !ok {
		return 0, false
	}
	return w.slots[level*slotCount+digit].earliest, true
}

// Advance removes every entry that is due at now and calls fn for it, in order of time
// and then of insertion. It returns the number fired. fn may add and cancel
// entries; any that become due are fired by the same call. If now is earlier than in a
// previous call, only entries due by now fire, and the wheel's time does not go back.
func (w *Wheel[T]) Advance(now int64, fn func(at int64, v T)) int {
	fired := 0
	for {
		if w.slots[overdueSlot].head != 0 {
			fired += w.fireOverdue(now, fn)
		}
		level, digit, ok := w.first()
		if !ok {
			break
		}
		start := w.start(level, digit)
		if start > now {
			break
		}
		w.now = start
		if level > 0 {
			w.cascade(level, digit)
			continue
		}
		id := w.slots[digit].head
		w.fire(id, w.entry(id), fn)
		fired++
	}
	// No slot begins in (w.now, now]: every entry keeps its level when time jumps there.
	w.now = max(w.now, now)
	return fired
}

// fireOverdue fires the entries of the overdue slot up to now, in time order.
func (w *Wheel[T]) fireOverdue(now int64, fn func(at int64, v T)) int {
	s := &w.slots[overdueSlot]
	fired := 0
	for s.head != 0 {
		if w.unsorted {
			w.sortOverdue()
		}
		id := s.head
		e := w.entry(id)
		s.earliest = e.at
		if e.at > now {
			break
		}
		w.fire(id, e, fn)
		fired++
	}
	return fired
}

// sortOverdue relinks the overdue slot in time order; entries of one instant stay in the order of insertion.
func (w *Wheel[T]) sortOverdue() {
	s := &w.slots[overdueSlot]
	ids := w.scratch[:0]
	for id := s.head; id != 0; id = w.entry(id).next {
		ids = append(ids, id)
	}
	slices.SortStableFunc(ids, func(a, b uint32) int { return cmp.Compare(w.entry(a).at, w.entry(b).at) })
	*s = slot{}
	w.unsorted = false
	for _, id := range ids {
		w.append(overdueSlot, id, w.entry(id))
	}
	w.scratch = ids
	if cap(ids) > chunkSize {
		w.scratch = nil
	}
}

// fire removes an entry and hands it to fn. The wheel is consistent before fn runs.
func (w *Wheel[T]) fire(id uint32, e *entry[T], fn func(at int64, v T)) {
	at, v := e.at, e.value
	w.unlink(e)
	w.release(id, e)
	fn(at, v)
}

// cascade moves a slot's entries to lower levels, in their order, when time has reached the slot's start.
func (w *Wheel[T]) cascade(level, digit int) {
	s := &w.slots[level*slotCount+digit]
	id := s.head
	*s = slot{}
	w.occupied[level] &^= 1 << digit
	for id != 0 {
		e := w.entry(id)
		next := e.next
		w.link(id, e)
		id = next
	}
}

// first returns the occupied slot with the earliest entries. That is the first slot of
// the lowest occupied level, because no occupied slot is behind now and entries at
// higher levels are later.
func (w *Wheel[T]) first() (level, digit int, ok bool) {
	for level, occupied := range w.occupied {
		if occupied != 0 {
			return level, bits.TrailingZeros64(occupied), true
		}
	}
	return 0, 0, false
}

// start returns the first instant of a slot ahead of now.
func (w *Wheel[T]) start(level, digit int) int64 {
	shift := uint(level * digitBits)
	// A shift of 64 and more gives 0 in Go: at the top level no digits of now are above the slot's.
	above := ordered(w.now) >> shift >> digitBits << digitBits << shift
	return unordered(above | uint64(digit)<<shift)
}

// link appends an entry to the slot for its time.
func (w *Wheel[T]) link(id uint32, e *entry[T]) {
	if e.at < w.now {
		if tail := w.slots[overdueSlot].tail; tail != 0 && e.at < w.entry(tail).at {
			w.unsorted = true
		}
		w.append(overdueSlot, id, e)
		return
	}
	at := ordered(e.at)
	differs := at ^ ordered(w.now)
	level := (bits.Len64(differs|(slotCount-1)) - 1) / digitBits
	digit := int(at>>uint(level*digitBits)) & (slotCount - 1)
	w.occupied[level] |= 1 << digit
	w.append(level*slotCount+digit, id, e)
}

func (w *Wheel[T]) append(index int, id uint32, e *entry[T]) {
	s := &w.slots[index]
	e.slot, e.prev, e.next = uint16(index), s.tail, 0
	if s.tail == 0 {
		s.head, s.earliest = id, e.at
	} else {
		w.entry(s.tail).next = id
		s.earliest = min(s.earliest, e.at)
	}
	s.tail = id
}

func (w *Wheel[T]) unlink(e *entry[T]) {
	s := &w.slots[e.slot]
	if e.prev == 0 {
		s.head = e.next
	} else {
		w.entry(e.prev).next = e.next
	}
	if e.next == 0 {
		s.tail = e.prev
	} else {
		w.entry(e.next).prev = e.prev
	}
	if s.head != 0 {
		return
	}
	if e.slot == overdueSlot {
		w.unsorted = false
		return
	}
	w.occupied[e.slot/slotCount] &^= 1 << (e.slot % slotCount)
}

func (w *Wheel[T]) find(h Handle) (uint32, *entry[T]) {
	id := uint32(h)
	if id == 0 || int64(id) > int64(w.Cap()) {
		return 0, nil
	}
	e := w.entry(id)
	if !e.live || e.generation != uint32(h>>32) {
		return 0, nil
	}
	return id, e
}

func (w *Wheel[T]) entry(id uint32) *entry[T] {
	return &w.chunks[(id-1)>>chunkBits][(id-1)&(chunkSize-1)]
}

// allocate takes an entry from the free list, adding a chunk first if the list is
// empty.
func (w *Wheel[T]) allocate() uint32 {
	if w.free == 0 {
		base := uint64(len(w.chunks)) * chunkSize
		if base+chunkSize > math.MaxUint32 {
			panic("wheel: more than 4 billion entries")
		}
		chunk := new([chunkSize]entry[T])
		for i := range chunk {
			chunk[i].next = uint32(base) + uint32(i) + 2
		}
		chunk[chunkSize-1].next = 0
		w.chunks = append(w.chunks, chunk)
		w.free = uint32(base) + 1
	}
	id := w.free
	w.free = w.entry(id).next
	return id
}

func (w *Wheel[T]) release(id uint32, e *entry[T]) {
	var none T
	e.value, e.live = none, false
	e.generation++
	e.prev, e.next = 0, w.free
	w.free = id
	w.len--
}

// ordered maps instants to unsigned numbers of the same order; unordered is its inverse.
func ordered(at int64) uint64 { return uint64(at) ^ 1<<63 }

func unordered(at uint64) int64 { return int64(at ^ 1<<63) }
