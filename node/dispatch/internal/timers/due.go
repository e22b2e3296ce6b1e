package timers

import (
	"bytes"
	"iter"
	"time"

	"github.com/RaduBerinde/btreemap"

	"github.com/carillon-scheduler/carillon/fsm"
)

// maxUnsorted bounds dueSet.unsorted.
const maxUnsorted = 4096

// dueSet holds the admitted timers. Each is either urgent or waits in the list of its queue.
type dueSet struct {
	// jobs counts those that a claim can pick, including urgent ones. Most are picked at once, so they are in unsorted, which may also
	// have removed ones, until byReadyKey is needed.
	jobs       int
	byReadyKey *btreemap.BTreeMap[[]byte, *Timer]
	unsorted   []*Timer
	urgent     list
	// queues has the values of byQueue in a deterministic order. Select drops the empty ones.
	byQueue map[string]*queueList
	queues  []*queueList
	weight  int
	counts  counts
}

type queueList struct {
	name string
	list
}

func newDueSet() dueSet {
	const degree = 16
	return dueSet{
		byReadyKey: btreemap.New[[]byte, *Timer](degree, bytes.Compare), byQueue: map[string]*queueList{},
		counts: counts{byTenant: map[string]*int64{}},
	}
}

func (s *dueSet) add(t *Timer, waits bool) {
	if s.weight += t.weight(); t.ReadyKey != nil {
		if len(s.unsorted) == maxUnsorted {
			s.sorted()
		}
		s.unsorted = append(s.unsorted, t)
		s.jobs++
		s.counts.add(t, 1)
	}
	if !waits {
		s.urgent.push(t)
		return
	}
	q := s.byQueue[string(t.queue())]
	if q == nil {
		q = &queueList{name: string(t.queue())}
		s.byQueue[q.name], s.queues = q, append(s.queues, q)
	}
	q.push(t)
}

func (s *dueSet) remove(t *Timer) {
	if s.weight -= t.weight(); t.ReadyKey != nil {
		s.jobs--
		s.counts.add(t, -1)
	}
	if t.isSorted {
		s.byReadyKey.Delete(t.ReadyKey)
		t.isSorted = false
	}
	t.unlink()
}

// sorted completes byReadyKey and returns it.
func (s *dueSet) sorted() *btreemap.BTreeMap[[]byte, *Timer] {
	for _, t := range s.unsorted {
		if t.isSorted = t.IsDue(); t.isSorted {
			s.byReadyKey.ReplaceOrInsert(t.ReadyKey, t)
		}
	}
	clear(s.unsorted)
	s.unsorted = s.unsorted[:0]
	return s.byReadyKey
}

// find returns the due timer with a ready key, or nil.
func (ix *Index) find(readyKey []byte) *Timer {
	_, t, _ := ix.due.sorted().Get(readyKey)
	return t
}

// HasDue reports whether a due timer has the ready key.
func (ix *Index) HasDue(readyKey []byte) bool { return ix.find(readyKey) != nil }

// Pick marks and returns the due timer that has t's ready key, which is t unless that has been replaced. It returns nil if there is none.
func (ix *Index) Pick(t *Timer) *Timer {
	if t.IsRemoved() {
		t = ix.find(t.ReadyKey)
	}
	if t == nil || !t.IsDue() {
		return nil
	}
	t.IsPicked = true
	return t
}

// Jobs returns the number of due timers that a claim can pick.
func (ix *Index) Jobs() int { return ix.due.jobs }

// Backlog describes the timers of one queue that wait for a worker.
type Backlog struct {
	Queue string
	Jobs  int
	// FirstMS is the due time of the first that was admitted, and Waited how long ago the leader noticed it.
	FirstMS int64
	Waited  time.Duration
}

// Backlogs yields the queues that have waiting timers.
func (ix *Index) Backlogs(now time.Time) iter.Seq[Backlog] {
	return func(yield func(Backlog) bool) {
		for _, q := range ix.due.queues {
			if q.len > 0 && !yield(Backlog{q.name, q.len, q.first.AtMS, now.Sub(ix.began) - q.first.noticed}) {
				return
			}
		}
	}
}

// Snapshot is an unchanging view of the due timers that a claim can pick.
type Snapshot struct {
	byReadyKey *btreemap.BTreeMap[[]byte, *Timer]
}

// Snapshot copies nothing. Take it before reading ready rows, or a timer that becomes one in between could be in neither.
func (ix *Index) Snapshot() Snapshot { return Snapshot{ix.due.sorted().Clone()} }

// Scan is rows.Scan for ready rows, merged with the timers. fn gets either a value or a timer.
func (s Snapshot) Scan(rows fsm.Reader, start, end []byte, fn func(key, value []byte, t *Timer) bool) {
	// next is a lower bound on the remaining timers, or nil if there are none.
	next, more := start, true
	timersBefore := func(limit []byte) {
		if next == nil || bytes.Compare(next, limit) > 0 {
			return
		}
		from := btreemap.GE(next)
		next = nil
		s.byReadyKey.AscendFunc(from, btreemap.LT(end), func(key []byte, t *Timer) bool {
			if order := bytes.Compare(key, limit); order > 0 {
				next = key
			} else if order < 0 {
				more = fn(key, nil, t)
			}
			return more && next == nil
		})
	}
	rows.Scan(start, end, func(key, value []byte) bool {
		timersBefore(key)
		more = more && fn(key, value, nil)
		return more
	})
	if more {
		timersBefore(end)
	}
}
