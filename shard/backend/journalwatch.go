package backend

import (
	"fmt"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/shard"
)

// A JournalWatcher wakes the calls that wait on one node for a change to a journal. The node passes on what its own shards and the other
// leaders report, and the API's handlers wait. A report can be lost, so a waiter must also read its journal now and then.
//
// It is safe for concurrent use, never blocks, and starts no goroutine.

// MaxJournalWaiters bounds the calls that wait on one node.
const MaxJournalWaiters = 10_000

// JournalWatcher holds the waiters by the ids of result.Effects.Journals. The zero value is ready for use.
type JournalWatcher struct {
	mu      sync.Mutex
	count   int
	waiters map[uint64]map[chan struct{}]struct{}
}

// Watch returns a channel that receives after a change to one of the journals. Changes before a receive are combined. The caller must
// call stop. Errors: *shard.Overloaded.
func (w *JournalWatcher) Watch(ids []uint64) (changed <-chan struct{}, stop func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count >= MaxJournalWaiters {
		reason := fmt.Sprintf("%d calls are already waiting for journals on this node", MaxJournalWaiters)
		return nil, nil, &shard.Overloaded{Reason: reason, RetryAfter: time.Second}
	}
	if w.waiters == nil {
		w.waiters = map[uint64]map[chan struct{}]struct{}{}
	}
	w.count++
	ch := make(chan struct{}, 1)
	for _, id := range ids {
		if w.waiters[id] == nil {
			w.waiters[id] = map[chan struct{}]struct{}{}
		}
		w.waiters[id][ch] = struct{}{}
	}
	return ch, func() { w.remove(ids, ch) }, nil
}

func (w *JournalWatcher) remove(ids []uint64, ch chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count--
	for _, id := range ids {
		delete(w.waiters[id], ch)
		if len(w.waiters[id]) == 0 {
			delete(w.waiters, id)
		}
	}
}

// Changed wakes the waiters of some journals.
func (w *JournalWatcher) Changed(ids []uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range ids {
		wake(w.waiters[id])
	}
}

// WakeAll wakes every waiter, for example because a virtual clock has moved.
func (w *JournalWatcher) WakeAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, waiters := range w.waiters {
		wake(waiters)
	}
}

func wake(waiters map[chan struct{}]struct{}) {
	for ch := range waiters {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}
