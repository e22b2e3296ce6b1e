package timers

import (
	"bytes"
	"hash/maphash"
	"maps"
	"math"
	"math/bits"
)

// slot is the position of a timer in a table, plus one. 0 means none.
type slot uint32

const (
	// chunkTimers is the number of timers that are allocated together, one for each bit of chunk.used.
	chunkTimers = 64
	// keptChunks is how many chunks stay allocated when they are empty, so that jobs that run on time allocate none.
	keptChunks = 8
	// A table begins with minBuckets, and has bucketGrowth times as many whenever it has one timer for each. Growing takes time for each
	// timer, under the dispatcher's lock, so a large factor makes the last step a small one.
	minBuckets   = 512
	bucketGrowth = 8
)

// table stores timers and finds them by key.
type table struct {
	chunks []chunk
	// open is a stack of the chunks that have unused slots.
	open []int
	len  int
	// buckets has the first timer with each hash; its length is a power of two. It takes a quarter of the memory of a map, and with a
	// million timers, a lookup misses the processor's cache once instead of three times.
	seed    maphash.Seed
	buckets []slot
	// longKeys has the keys that do not fit in their timers.
	longKeys   map[slot][]byte
	generation uint32
}

type chunk struct {
	// timers is nil while the chunk is not allocated.
	timers *[chunkTimers]timer
	used   uint64
}

func newTable() table {
	return table{seed: maphash.MakeSeed(), buckets: make([]slot, minBuckets), longKeys: map[slot][]byte{}}
}

func (s slot) position() (chunk, index int) { return int(s-1) / chunkTimers, int(s-1) % chunkTimers }

func (tb *table) at(s slot) *timer {
	chunk, index := s.position()
	return &tb.chunks[chunk].timers[index]
}

// key returns a timer's key, which is valid until the timer is removed.
func (tb *table) key(s slot) []byte {
	if t := tb.at(s); t.keyBytes <= inlineKeyBytes {
		return t.key[:t.keyBytes]
	}
	return tb.longKeys[s]
}

func (tb *table) ref(s slot) Ref { return Ref{s, tb.at(s).generation} }

// has reports whether the timer that r names still exists.
func (tb *table) has(r Ref) bool {
	if r.slot == 0 {
		return false
	}
	chunk, index := r.slot.position()
	return tb.chunks[chunk].used&(1<<index) != 0 && tb.at(r.slot).generation == r.generation
}

func (tb *table) bucket(key []byte) *slot {
	return &tb.buckets[maphash.Bytes(tb.seed, key)&uint64(len(tb.buckets)-1)]
}

// find returns the timer with a key, or 0.
func (tb *table) find(key []byte) slot {
	s := *tb.bucket(key)
	for s != 0 && !bytes.Equal(tb.key(s), key) {
		s = tb.at(s).sameHash
	}
	return s
}

// add stores a timer with a copy of key, which no other timer may have.
func (tb *table) add(key []byte) slot {
	if tb.len == len(tb.buckets) {
		tb.rehash(bucketGrowth * tb.len)
	}
	s, bucket := tb.allocate(), tb.bucket(key)
	tb.generation++
	t := tb.at(s)
	*t = timer{generation: tb.generation, sameHash: *bucket, keyBytes: uint16(min(len(key), math.MaxUint16))}
	if copy(t.key[:], key) < len(key) {
		tb.longKeys[s] = bytes.Clone(key)
	}
	*bucket = s
	tb.len++
	return s
}

func (tb *table) allocate() slot {
	if len(tb.open) == 0 {
		tb.open = append(tb.open, len(tb.chunks))
		tb.chunks = append(tb.chunks, chunk{})
	}
	number := tb.open[len(tb.open)-1]
	c := &tb.chunks[number]
	if c.timers == nil {
		c.timers = new([chunkTimers]timer)
	}
	index := bits.TrailingZeros64(^c.used)
	c.used |= 1 << index
	if c.used == math.MaxUint64 {
		tb.open = tb.open[:len(tb.open)-1]
	}
	return slot(number*chunkTimers + index + 1)
}

func (tb *table) remove(s slot) {
	link := tb.bucket(tb.key(s))
	for *link != s {
		link = &tb.at(*link).sameHash
	}
	*link = tb.at(s).sameHash
	if tb.at(s).keyBytes > inlineKeyBytes {
		delete(tb.longKeys, s)
	}
	number, index := s.position()
	c := &tb.chunks[number]
	if c.used == math.MaxUint64 {
		tb.open = append(tb.open, number)
	}
	c.used &^= 1 << index
	if c.used == 0 && number >= keptChunks {
		c.timers = nil
	}
	tb.len--
}

func (tb *table) rehash(buckets int) {
	tb.buckets = make([]slot, buckets)
	for number, c := range tb.chunks {
		for used := c.used; used != 0; used &= used - 1 {
			s := slot(number*chunkTimers + bits.TrailingZeros64(used) + 1)
			bucket := tb.bucket(tb.key(s))
			tb.at(s).sameHash, *bucket = *bucket, s
		}
	}
}

// trim gives back the memory of a backlog that has drained.
func (tb *table) trim() {
	if smaller := len(tb.buckets) / bucketGrowth; smaller >= minBuckets && tb.len < smaller/bucketGrowth {
		tb.rehash(smaller)
		tb.longKeys = shrunk(tb.longKeys)
	}
}

// shrunk returns a copy of m that is no larger than it needs to be, which maps.Clone does not promise.
func shrunk[K comparable, V any](m map[K]V) map[K]V {
	small := make(map[K]V, len(m))
	maps.Copy(small, m)
	return small
}
