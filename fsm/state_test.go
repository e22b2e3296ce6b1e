package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// failer is a test: *testing.T or *rapid.T.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// memState is a shard's rows in a sorted slice. It counts what it is asked for. A scan overwrites each row that it has
// passed to its callback, which exposes callers that keep one.
type memState struct {
	keys   []string
	values map[string][]byte
	// buffers are free for scans to lend rows in.
	buffers [][]byte

	puts, dels, rangeDels, hits, misses map[byte]int
}

func newMemState() *memState {
	s := &memState{values: map[string][]byte{}}
	s.resetCounts()
	return s
}

func (s *memState) resetCounts() {
	s.puts, s.dels, s.rangeDels = map[byte]int{}, map[byte]int{}, map[byte]int{}
	s.hits, s.misses = map[byte]int{}, map[byte]int{}
}

func (s *memState) clone() *memState {
	c := newMemState()
	c.keys = slices.Clone(s.keys)
	c.values = maps.Clone(s.values)
	return c
}

func (s *memState) Get(key []byte) ([]byte, bool) {
	v, ok := s.values[string(key)]
	if !ok {
		s.misses[key[0]]++
		return nil, false
	}
	s.hits[key[0]]++
	return v, true
}

func (s *memState) Scan(start, end []byte, fn func(key, value []byte) bool) {
	var buf []byte
	if n := len(s.buffers); n > 0 {
		buf, s.buffers = s.buffers[n-1], s.buffers[:n-1]
	}
	i, _ := slices.BinarySearch(s.keys, string(start))
	for more := true; more && i < len(s.keys) && (end == nil || s.keys[i] < string(end)); i++ {
		k := s.keys[i]
		buf = append(append(buf[:0], k...), s.values[k]...)
		more = fn(buf[:len(k):len(k)], slices.Clip(buf[len(k):]))
		clear(buf)
		if more && (i >= len(s.keys) || s.keys[i] != k) {
			panic("rows were added or removed behind a running scan")
		}
	}
	s.buffers = append(s.buffers, buf)
}

func (s *memState) Set(key, value []byte) {
	s.puts[key[0]]++
	k := string(key)
	if _, ok := s.values[k]; !ok {
		i, _ := slices.BinarySearch(s.keys, k)
		s.keys = slices.Insert(s.keys, i, k)
	}
	s.values[k] = bytes.Clone(value)
}

func (s *memState) Delete(key []byte) {
	s.dels[key[0]]++
	k := string(key)
	if i, ok := slices.BinarySearch(s.keys, k); ok {
		s.keys = slices.Delete(s.keys, i, i+1)
		delete(s.values, k)
	}
}

func (s *memState) DeleteRange(start, end []byte) {
	s.rangeDels[start[0]]++
	i, _ := slices.BinarySearch(s.keys, string(start))
	j, _ := slices.BinarySearch(s.keys, string(end))
	for _, k := range s.keys[i:max(i, j)] {
		delete(s.values, k)
	}
	s.keys = slices.Delete(s.keys, i, max(i, j))
}

// hash is over all rows in order.
func (s *memState) hash() string {
	h := sha256.New()
	for _, k := range s.keys {
		h.Write(rows.EncodeU64(uint64(len(k))))
		h.Write([]byte(k))
		h.Write(rows.EncodeU64(uint64(len(s.values[k]))))
		h.Write(s.values[k])
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// uncounted reads without being counted.
type uncounted struct{ *memState }

func (u uncounted) Get(key []byte) ([]byte, bool) {
	value, ok := u.values[string(key)]
	return value, ok
}

// checkInvariants holds the rows against everything that must be so after every entry.
func checkInvariants(t failer, s *memState) {
	t.Helper()
	check.Shard(uncounted{s}, func(v check.Violation) { t.Fatalf("%s", v) })
}
