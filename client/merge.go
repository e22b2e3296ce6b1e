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
	// gap is how long to wait for each next item that was announced with expect.
	gap time.Duration
	// inFlight is the maximum number of concurrent batches.
	inFlight int
}

// merger collects items from concurrent callers into batches. If no batch is in
// flight, an item is sent immediately. Otherwise it waits until that batch returns, a
// full batch has accumulated or the linger time passes. A single caller therefore sees
// no added latency, and many callers share requests. Items that are expected to arrive
// together are sent together; see expect. Callers block until their items
// are done, which bounds the number of pending items.
type merger[T interface{ bytes() int }] struct {
	// send must deliver a result for every item it is given, even on failure.
	send   func([]T)
	limits mergeLimits

	mu      sync.Mutex
	pending []T
	size    int
	// oldest is when the first pending item was added.
	oldest time.Time
	// expected more items may arrive, the next of them by expectedBy.
	expected   int
	expectedBy time.Time
	inFlight   int
	// timer calls launch at timerAt, which is zero if it is not running.
	timer   *time.Timer
	timerAt time.Time
	closed  bool
	sending sync.WaitGroup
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
	now := time.Now()
	if len(m.pending) == 0 {
		m.oldest = now
	}
	if m.expects(now) {
		m.expected, m.expectedBy = m.expected-1, now.Add(m.limits.gap)
	}
	m.pending = append(m.pending, item)
	m.size += item.bytes()
	m.launch()
	return nil
}

// expect announces that n items are about to be added by goroutines that are being woken. Pending items wait for them, as long
// as they keep arriving. Without this, the first would be sent alone and the group would split into ever smaller batches.
func (m *merger[T]) expect(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if !m.expects(now) {
		m.expected = 0
	}
	m.expected, m.expectedBy = m.expected+n, now.Add(m.limits.gap)
}

// expects reports whether announced items may still arrive. The caller must hold m.mu.
func (m *merger[T]) expects(now time.Time) bool { return m.expected > 0 && now.Before(m.expectedBy) }

// close rejects further items and waits until the queued ones have their results.
func (m *merger[T]) close() {
	m.mu.Lock()
	m.closed = true
	m.stopTimer()
	m.launch()
	m.mu.Unlock()
	m.sending.Wait()
}

// launch starts a batch if one is due, or sets a timer for when it will be.
// The caller must hold m.mu.
func (m *merger[T]) launch() {
	if len(m.pending) == 0 || m.inFlight >= m.limits.inFlight {
		return
	}
	now, due := time.Now(), m.oldest.Add(m.limits.linger)
	switch {
	case m.closed, len(m.pending) >= m.limits.items, m.size >= m.limits.bytes:
		due = now
	case m.inFlight > 0:
	case !m.expects(now):
		due = now
	case m.expectedBy.Before(due):
		due = m.expectedBy
	}
	if due.After(now) {
		m.launchAt(due)
		return
	}
	if now.Sub(m.oldest) >= m.limits.linger {
		m.expected = 0 // these are independent arrivals, which would otherwise keep the expectation alive
	}
	m.stopTimer()
	m.inFlight++
	m.sending.Go(m.run)
}

// launchAt makes sure that launch is called again no later than at. The caller must hold m.mu.
func (m *merger[T]) launchAt(at time.Time) {
	if !m.timerAt.IsZero() && !m.timerAt.After(at) {
		return
	}
	m.stopTimer()
	m.timerAt = at
	m.timer = time.AfterFunc(time.Until(at), func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.stopTimer()
		m.launch()
	})
}

// stopTimer cancels the call that launchAt scheduled, if any. The caller must hold m.mu.
func (m *merger[T]) stopTimer() {
	if !m.timerAt.IsZero() {
		m.timer.Stop()
		m.timerAt = time.Time{}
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
