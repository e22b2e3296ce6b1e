package audit

import (
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// New actions are refused once maxQueued records are unwritten. The same number again is reserved for the outcomes of actions
// that have begun.
const maxQueued = 4096

var (
	errQueueFull = &shard.Overloaded{Reason: "too many calls are waiting for the audit log", RetryAfter: time.Second}
	errStopped   = &shard.Unavailable{Reason: "the node is stopping", RetryAfter: time.Second}
)

// entry is a record in the queue.
type entry struct {
	record *storagev1.AuditRecord
	// abandoned is closed when the call that needs the record stops waiting. It is nil for a record that must be stored in any case.
	abandoned <-chan struct{}
	// result receives at most one value.
	result chan error
}

func newEntry(rec *storagev1.AuditRecord, abandoned <-chan struct{}) *entry {
	return &entry{record: rec, abandoned: abandoned, result: make(chan error, 1)}
}

func (e *entry) hasWaiter() bool { return e.abandoned != nil }

func (e *entry) isAbandoned() bool {
	select {
	case <-e.abandoned:
		return true
	default:
		return false
	}
}

// queue holds the unwritten records, oldest first. Any goroutine may add entries, but only one removes them.
type queue struct {
	// added is notified when there are new entries to write.
	added loop.Signal

	mu      sync.Mutex
	entries []*entry
	closed  bool
}

func newQueue() *queue { return &queue{added: loop.NewSignal()} }

func (q *queue) add(e *entry) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return errStopped
	case len(q.entries) >= 2*maxQueued, len(q.entries) >= maxQueued && e.hasWaiter():
		return errQueueFull
	}
	q.entries = append(q.entries, e)
	q.added.Notify()
	return nil
}

func (q *queue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.entries)
}

// peek discards abandoned entries and returns the oldest of the others, up to the size of a command.
func (q *queue) peek() []*entry {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.entries = slices.DeleteFunc(q.entries, (*entry).isAbandoned)
	return slices.Clone(q.entries[:min(len(q.entries), bound.MaxAuditBatch)])
}

// complete removes the n entries that peek returned, and reports them as stored.
func (q *queue) complete(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range q.entries[:n] {
		e.result <- nil
	}
	if q.entries = slices.Delete(q.entries, 0, n); len(q.entries) > 0 {
		q.added.Notify()
	}
}

func (q *queue) hasWaiting() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.entries, (*entry).hasWaiter)
}

// close fails all entries, and returns the records that must still be stored.
func (q *queue) close() (unwritten []*storagev1.AuditRecord) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range q.entries {
		e.result <- errStopped
		if !e.hasWaiter() {
			unwritten = append(unwritten, e.record)
		}
	}
	q.entries, q.closed = nil, true
	return unwritten
}
