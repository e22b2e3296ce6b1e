package client

import (
	"errors"
	"runtime"
	"sync"
	"time"
)

// A merger batches creates, completions or checkpoints. It is safe for concurrent use.

// errMergerClosed is returned for an item that is added after Close.
var errMergerClosed = errors.New("client is closed")

// mergeLimits configures a Merger.
type mergeLimits struct {
	// Items and Bytes limit the size of a batch. An item larger than Bytes is sent
	// alone.
	Items, Bytes int
	// Linger is the longest that an item waits for others while a batch is in flight.
	Linger time.Duration
	// Gap is how long to wait for each next item that was announced with Expect.
	Gap time.Duration
	// Hold is the longest that an item waits for TakeHeld.
	Hold time.Duration
	// InFlight is the maximum number of concurrent batches.
	InFlight int
}

// merger collects items from concurrent callers into batches. If no batch is in
// flight, an item is sent immediately. Otherwise it waits until that batch returns, a
// full batch has accumulated or the linger time passes. A single caller therefore sees
// no added latency, and many callers share requests. Items that are expected to arrive
// together are sent together; see Expect. Callers block until their items
// are done, which bounds the number of pending items.
type merger[T interface{ Bytes() int }] struct {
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
	held       bool
	// timer calls launch at timerAt, which is zero if it is not running.
	timer   *time.Timer
	timerAt time.Time
	closed  bool
	sending sync.WaitGroup
}

// newMerger returns a Merger that passes its batches to send.
func newMerger[T interface{ Bytes() int }](send func([]T), limits mergeLimits) *merger[T] {
	return &merger[T]{send: send, limits: limits}
}

// Add queues an item for sending. It returns errMergerClosed after Close.
func (m *merger[T]) Add(item T) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return errMergerClosed
	}
	now := time.Now()
	if len(m.pending) == 0 {
		m.oldest = now
	}
	if m.expects(now) {
		m.expected, m.expectedBy = m.expected-1, now.Add(m.limits.Gap)
	}
	m.pending = append(m.pending, item)
	m.size += item.Bytes()
	m.launch()
	return nil
}

// Expect announces that n items are about to be added by goroutines that are being woken. Pending items wait for them, as long
// as they keep arriving. Without this, the first would be sent alone and the group would split into ever smaller batches.
func (m *merger[T]) Expect(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if !m.expects(now) {
		m.expected = 0
	}
	m.expected, m.expectedBy = m.expected+n, now.Add(m.limits.Gap)
}

// expects reports whether announced items may still arrive. The caller must hold m.mu.
func (m *merger[T]) expects(now time.Time) bool { return m.expected > 0 && now.Before(m.expectedBy) }

// Hold sets whether items wait for TakeHeld. They are still sent once they fill a batch or have waited for mergeLimits.Hold.
func (m *merger[T]) Hold(held bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.held != held {
		m.held = held
		m.launch()
	}
}

// TakeHeld removes the next batch, for the caller to send. It returns nil if the pending items are not held or exceed maxBytes.
func (m *merger[T]) TakeHeld(maxBytes int) []T {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.held || m.size > maxBytes {
		return nil
	}
	batch := m.take()
	m.stopTimer()
	m.launch()
	return batch
}

// Close rejects further items and waits until the queued ones have their results.
func (m *merger[T]) Close() {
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
	if len(m.pending) == 0 || m.inFlight >= m.limits.InFlight {
		return
	}
	now, due := time.Now(), m.oldest.Add(m.limits.Linger)
	switch {
	case m.closed, len(m.pending) >= m.limits.Items, m.size >= m.limits.Bytes:
		due = now
	case m.held:
		due = m.oldest.Add(m.limits.Hold)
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
	if now.Sub(m.oldest) >= m.limits.Linger {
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
	for n < len(m.pending) && n < m.limits.Items {
		next := m.pending[n].Bytes()
		if n > 0 && size+next > m.limits.Bytes {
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
