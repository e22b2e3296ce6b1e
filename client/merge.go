package client

import (
	"runtime"
	"sync"
	"time"
)

// mergeLimits configures a merger.
type mergeLimits struct {
	// items and bytes limit the size of a batch. An item larger than bytes is sent
	// alone.
	items, bytes int
	// linger is the longest that an item waits for others while a batch is in flight.
	linger time.Duration
	// inFlight is the maximum number of concurrent batches.
	inFlight int
}

// merger collects items from concurrent callers into batches. If no batch is in
// flight, an item is sent immediately. Otherwise it waits until that batch returns, a
// full batch has accumulated or the linger time passes. A single caller therefore sees
// no added latency, and many callers share requests. Callers block until their items
// are done, which bounds the number of pending items.
type merger[T interface{ bytes() int }] struct {
	// send must deliver a result for every item it is given, even on failure.
	send   func([]T)
	limits mergeLimits

	mu      sync.Mutex
	pending []T
	size    int
	// oldest is when the first pending item was added.
	oldest   time.Time
	inFlight int
	timer    *time.Timer
	closed   bool
	sending  sync.WaitGroup
}

func newMerger[T interface{ bytes() int }](send func([]T), limits mergeLimits) *merger[T] {
	return &merger[T]{send: send, limits: limits}
}

// add queues an item for sending. It returns ErrClosed after close.
func (m *merger[T]) add(item T) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return ErrClosed
	}
	if len(m.pending) == 0 {
		m.oldest = time.Now()
	}
	m.pending = append(m.pending, item)
	m.size += item.bytes()
	m.launch()
	return nil
}

// close rejects further items and waits until the queued ones have their results.
func (m *merger[T]) close() {
	m.mu.Lock()
	m.closed = true
	if m.timer != nil {
		m.timer.Stop()
	}
	m.launch()
	m.mu.Unlock()
	m.sending.Wait()
}

// launch starts a batch if one is due, or sets a timer for the end of the linger time.
// The caller must hold m.mu.
func (m *merger[T]) launch() {
	if len(m.pending) == 0 || m.inFlight >= m.limits.inFlight {
		return
	}
	waited := time.Since(m.oldest)
	full := len(m.pending) >= m.limits.items || m.size >= m.limits.bytes
	if m.inFlight == 0 || full || m.closed || waited >= m.limits.linger {
		m.inFlight++
		m.sending.Go(m.run)
		return
	}
	if m.timer == nil {
		m.timer = time.AfterFunc(m.limits.linger-waited, func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.timer = nil
			m.launch()
		})
	}
}

// run sends one batch.
func (m *merger[T]) run() {
	// Yield, so that callers just woken by a response can add their next items.
	runtime.Gosched()
	m.mu.Lock()
	batch := m.take()
	// Items that did not fit in this batch may be due as well.
	m.launch()
	m.mu.Unlock()

	if len(batch) > 0 {
		m.send(batch)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.inFlight--
	m.launch()
}

// take removes the next batch from pending. The caller must hold m.mu.
func (m *merger[T]) take() []T {
	n, size := 0, 0
	for n < len(m.pending) && n < m.limits.items {
		next := m.pending[n].bytes()
		if n > 0 && size+next > m.limits.bytes {
			break
		}
		n, size = n+1, size+next
	}
	batch := m.pending[:n:n]
	m.pending = m.pending[n:]
	m.size -= size
	if len(m.pending) == 0 {
		m.pending = nil
	}
	return batch
}
