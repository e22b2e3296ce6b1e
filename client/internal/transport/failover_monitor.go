package transport

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
)

const (
	// With several addresses, a node with tries in flight has its health checked after
	// firstCheckDelay and then every checkInterval.
	firstCheckDelay = 250 * time.Millisecond
	checkInterval   = 1500 * time.Millisecond
)

// ErrAbandoned ends the tries that were in flight at a node when the client left it.
var ErrAbandoned = errors.New("the node has stopped responding or cannot serve, and another node is healthier")

// Monitor notices the failures of one node that no call reports. A long poll at a frozen
// node, for example, looks just like one that is waiting for work.
//
// While tries are in flight, a goroutine checks the node's health. If the node is unwell
// and another is healthier, the client moves there and the tries are ended, to be retried.
// If none is healthier, as when the client's own network is slow, nothing is interrupted.
// A Monitor is safe for concurrent use, and does nothing if there is only one address.
type Monitor struct {
	index  uint32
	prober Prober
	// spawn starts a goroutine that the client's Close cancels and waits for.
	spawn func(func(context.Context))
	// wake brings the next check forward.
	wake chan struct{}

	mu                 sync.Mutex
	tries              map[context.Context]context.CancelCauseFunc
	running, suspected bool
	lastSuccess        time.Time
}

// NewMonitor returns the Monitor of the endpoint at index.
func NewMonitor(index uint32, p Prober, spawn func(func(context.Context))) *Monitor {
	return &Monitor{index: index, prober: p, spawn: spawn, wake: make(chan struct{}, 1), tries: map[context.Context]context.CancelCauseFunc{}}
}

// Watch runs a try, which fails with ErrAbandoned if m leaves the node.
func Watch[Res any](ctx context.Context, m *Monitor, try func(context.Context) (Res, error)) (Res, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	m.add(ctx, end)
	res, err := try(ctx)
	m.remove(ctx, err == nil)
	if err != nil && errors.Is(context.Cause(ctx), ErrAbandoned) {
		err = rpcerror.Wrap(connect.CodeUnavailable, ErrAbandoned)
	}
	return res, err
}

func (m *Monitor) add(try context.Context, end context.CancelCauseFunc) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tries[try] = end
	m.start()
}

func (m *Monitor) remove(try context.Context, succeeded bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.tries, try)
	if succeeded {
		m.lastSuccess = time.Now()
	}
}

// Suspect makes the node count as degraded at the next check, and brings that forward.
func (m *Monitor) Suspect() {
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
func (m *Monitor) start() {
	if !m.running && len(m.prober.Endpoints.URLs) > 1 {
		m.running = true
		m.spawn(m.run)
	}
}

func (m *Monitor) run(ctx context.Context) {
	for {
		select {
		case <-time.After(firstCheckDelay):
		case <-ctx.Done():
		}
		if ctx.Err() != nil || !m.keepRunning() {
			return
		}
		if h := m.measure(ctx); h < Healthy {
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
func (m *Monitor) keepRunning() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = m.suspected || len(m.tries) > 0
	return m.running
}

// measure combines a health check with the results of calls.
func (m *Monitor) measure(ctx context.Context) Health {
	began := time.Now()
	h := m.prober.Check(ctx, m.index)
	m.mu.Lock()
	defer m.mu.Unlock()
	if h == Unreachable && m.lastSuccess.After(began) {
		h = Healthy // merely busy
	}
	if m.suspected {
		h, m.suspected = min(h, Degraded), false
	}
	return h
}

func (m *Monitor) moveTo(other uint32) {
	m.prober.Endpoints.move(m.index, other, time.Now())
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, end := range m.tries {
		end(ErrAbandoned)
	}
}
