package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect"
)

// errAbandoned ends the tries that were in flight at a node when the client left it.
var errAbandoned = errors.New("the node has stopped responding or cannot serve, and another node is healthier")

// monitor notices the failures of one node that no call reports. A long poll at a frozen
// node, for example, looks just like one that is waiting for work.
//
// While tries are in flight, a goroutine checks the node's health. If the node is unwell
// and another is healthier, the client moves there and the tries are ended, to be retried.
// If none is healthier, as when the client's own network is slow, nothing is interrupted.
// A monitor is safe for concurrent use, and does nothing if there is only one address.
type monitor struct {
	index  uint32
	prober prober
	// spawn starts a goroutine that the client's Close cancels and waits for.
	spawn func(func(context.Context))
	// wake brings the next check forward.
	wake chan struct{}

	mu                 sync.Mutex
	tries              map[context.Context]context.CancelCauseFunc
	running, suspected bool
	lastSuccess        time.Time
}

func newMonitor(index uint32, p prober, spawn func(func(context.Context))) *monitor {
	return &monitor{index: index, prober: p, spawn: spawn, wake: make(chan struct{}, 1), tries: map[context.Context]context.CancelCauseFunc{}}
}

// monitored wraps a call so that it fails with errAbandoned if m leaves the node.
func monitored[Req, Res any](m *monitor, call method[Req, Res]) method[Req, Res] {
	return func(ctx context.Context, req *connect.Request[Req]) (*connect.Response[Res], error) {
		ctx, end := context.WithCancelCause(ctx)
		defer end(nil)
		m.add(ctx, end)
		res, err := call(ctx, req)
		m.remove(ctx, err == nil)
		if err != nil && errors.Is(context.Cause(ctx), errAbandoned) {
			return nil, connect.NewError(connect.CodeUnavailable, errAbandoned)
		}
		return res, err
	}
}

func (m *monitor) add(try context.Context, end context.CancelCauseFunc) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tries[try] = end
	m.start()
}

func (m *monitor) remove(try context.Context, succeeded bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.tries, try)
	if succeeded {
		m.lastSuccess = time.Now()
	}
}

// suspect makes the node count as degraded at the next check, and brings that forward.
func (m *monitor) suspect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspected = true
	m.start()
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// start makes sure that run is running. The caller must hold m.mu.
func (m *monitor) start() {
	if !m.running && len(m.prober.endpoints.urls) > 1 {
		m.running = true
		m.spawn(m.run)
	}
}

func (m *monitor) run(ctx context.Context) {
	for sleep(ctx, firstCheckDelay) && m.keepRunning() {
		if h := m.measure(ctx); h < healthy {
			if other, its := m.prober.best(ctx, m.index); its > h {
				m.moveTo(other)
				continue
			}
		}
		select {
		case <-time.After(checkInterval - firstCheckDelay):
		case <-m.wake:
		case <-ctx.Done():
		}
	}
}

// keepRunning reports whether a check is needed. If not, run must return.
func (m *monitor) keepRunning() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = m.suspected || len(m.tries) > 0
	return m.running
}

// measure combines a health check with the results of calls.
func (m *monitor) measure(ctx context.Context) health {
	began := time.Now()
	h := m.prober.check(ctx, m.index)
	m.mu.Lock()
	defer m.mu.Unlock()
	if h == unreachable && m.lastSuccess.After(began) {
		h = healthy // merely busy
	}
	if m.suspected {
		h, m.suspected = min(h, degraded), false
	}
	return h
}

func (m *monitor) moveTo(other uint32) {
	m.prober.endpoints.move(m.index, other, time.Now())
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, end := range m.tries {
		end(errAbandoned)
	}
}
