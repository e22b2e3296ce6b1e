package check

import (
	"bytes"
	"container/heap"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

const (
	// mergeRows is how many keys an identityMerge buffers in all. Each range gets at least
	// minMergePage of them, so that a seek is spread over several rows.
	mergeRows    = 1 << 15
	minMergePage = 8
)

// identityMerge returns the encoded identities of all held, dead and ended executions in
// ascending order. It reads each row once. It is a heap of the key ranges that have
// identities left, ordered by their next one.
type identityMerge struct {
	r      rows.Reader
	page   int
	ranges []*identityRange
}

// identityRange is a range of keys that consist of prefix and an identity.
type identityRange struct {
	prefix []byte
	// buffered are the next identities. resume is the key after them, or nil at the end.
	buffered [][]byte
	resume   []byte
}

func newIdentityMerge(r rows.Reader, endedBuckets [][]byte) *identityMerge {
	prefixes := append([][]byte{{keys.KindHeld}, {keys.KindDead}}, endedBuckets...)
	m := &identityMerge{r: r, page: max(mergeRows/len(prefixes), minMergePage)}
	for _, prefix := range prefixes {
		if keys := (&identityRange{prefix: prefix, resume: prefix}); m.fill(keys) {
			m.ranges = append(m.ranges, keys)
		}
	}
	heap.Init(m)
	return m
}

// fill reads a range's next page if its buffer is empty, and reports whether it has more
// identities. The rows of late attempts and of ranges of occurrences are included, but
// their kind differs from that of every execution.
func (m *identityMerge) fill(rowKeys *identityRange) bool {
	if start := rowKeys.resume; len(rowKeys.buffered) == 0 && start != nil {
		rowKeys.resume = nil
		m.r.Scan(start, keys.PrefixEnd(rowKeys.prefix), func(key, _ []byte) bool {
			if len(rowKeys.buffered) == m.page {
				rowKeys.resume = bytes.Clone(key)
				return false
			}
			rowKeys.buffered = append(rowKeys.buffered, bytes.Clone(key[len(rowKeys.prefix):]))
			return true
		})
	}
	return len(rowKeys.buffered) > 0
}

// next removes and returns the lowest identity. It returns nil if there is none, or if
// limit is not nil and the identity is greater.
func (m *identityMerge) next(limit []byte) []byte {
	if len(m.ranges) == 0 {
		return nil
	}
	keys := m.ranges[0]
	id := keys.buffered[0]
	if limit != nil && bytes.Compare(id, limit) > 0 {
		return nil
	}
	if keys.buffered = keys.buffered[1:]; m.fill(keys) {
		heap.Fix(m, 0)
	} else {
		heap.Pop(m)
	}
	return id
}

func (m *identityMerge) Len() int { return len(m.ranges) }

func (m *identityMerge) Less(i, k int) bool {
	return bytes.Compare(m.ranges[i].buffered[0], m.ranges[k].buffered[0]) < 0
}

func (m *identityMerge) Swap(i, k int) { m.ranges[i], m.ranges[k] = m.ranges[k], m.ranges[i] }

func (m *identityMerge) Push(keys any) { m.ranges = append(m.ranges, keys.(*identityRange)) }

func (m *identityMerge) Pop() any {
	last := m.ranges[len(m.ranges)-1]
	m.ranges = m.ranges[:len(m.ranges)-1]
	return last
}
