package peer

import (
	"sync"

	"github.com/carillon-scheduler/carillon/node/replica"
)

// item is a queued frame or, if message is set, a message with a kind and payload. size is its approximate encoded size.
type item struct {
	frame   replica.Frame
	message bool
	kind    byte
	payload []byte
	size    int
}

// outbox is the send queue for one peer, bounded in bytes and in items. It is safe for concurrent use.
type outbox struct {
	// wake is signaled when the queue may be non-empty.
	wake chan struct{}

	mu      sync.Mutex
	items   []item
	bytes   int
	dropped uint64
}

func newOutbox() *outbox { return &outbox{wake: make(chan struct{}, 1)} }

// put queues i, or drops and counts it if the queue is full. An empty queue accepts any item, because one that exceeds the
// byte limit could otherwise never be sent.
func (o *outbox) put(i item) {
	o.mu.Lock()
	if len(o.items) > 0 && (len(o.items) >= maxQueuedItems || o.bytes+i.size > maxQueuedBytes) {
		o.dropped++
		o.mu.Unlock()
		return
	}
	o.items = append(o.items, i)
	o.bytes += i.size
	o.mu.Unlock()
	notify(o.wake)
}

// take removes and returns all items in order. used is the result of the previous call; its storage is reused.
func (o *outbox) take(used []item) []item {
	clear(used) // let the sent payloads be garbage collected
	o.mu.Lock()
	defer o.mu.Unlock()
	taken := o.items
	o.items, o.bytes = used[:0], 0
	return taken
}

// discard drops and counts all queued items.
func (o *outbox) discard() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dropped += uint64(len(o.items))
	o.items, o.bytes = nil, 0
}

// drop counts n items that were taken and could not be sent.
func (o *outbox) drop(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dropped += uint64(n)
}

func (o *outbox) drops() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.dropped
}

// notify signals ch, which has a capacity of one, without blocking.
func notify(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
