package check

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
)

func TestIdentityMergeSortsAcrossPages(t *testing.T) {
	var s sortedKeys
	for i := range 100 {
		id := keys.Identity{Tenant: "t", JobID: fmt.Sprint("j", i), Incarnation: uint64(i + 1)}
		s = append(s, keys.Ended(uint32(i%5), &id, keys.CharSchedule))
	}
	slices.SortFunc(s, bytes.Compare)
	var want, got []string
	var buckets [][]byte
	for bucket := range uint32(6) { // the last is empty
		buckets = append(buckets, keys.EndedBucket(bucket))
	}
	s.Scan([]byte{keys.KindEnded}, []byte{keys.KindEnded + 1}, func(key, _ []byte) bool { want = append(want, string(key[5:])); return true })
	for len(buckets) < mergeRows/minMergePage { // many ranges make the pages small
		buckets = append(buckets, keys.EndedBucket(uint32(len(buckets))))
	}
	m := newIdentityMerge(s, buckets)
	for id := m.next(nil); id != nil; id = m.next(nil) {
		got = append(got, string(id))
	}
	if slices.Sort(want); !slices.Equal(got, want) || m.page != minMergePage {
		t.Errorf("pages of %d gave %d identities, want %d in order", m.page, len(got), len(want))
	}
}

// sortedKeys is a shard whose rows have no values.
type sortedKeys [][]byte

func (sortedKeys) Get([]byte) ([]byte, bool) { panic("not used") }

// Scan overwrites each key after the call, which exposes a caller that keeps it.
func (s sortedKeys) Scan(start, end []byte, fn func(key, value []byte) bool) {
	i, _ := slices.BinarySearchFunc(s, start, bytes.Compare)
	for more := true; more && i < len(s) && bytes.Compare(s[i], end) < 0; i++ {
		lent := bytes.Clone(s[i])
		more = fn(lent, nil)
		clear(lent)
	}
}
