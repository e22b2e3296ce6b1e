package route

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/shard"
)

// peer is the connection to another node: its address, a limit on concurrent calls, and a circuit breaker. Its methods are
// safe for concurrent use.
type peer struct {
	store  string
	addr   string
	client clusterv1connect.NodeServiceClient
	// slots is a semaphore with one element for each call in flight.
	slots    chan struct{}
	counters *counters
	env      Env

	mu      sync.Mutex
	breaker breaker
	// suspected is set while the transport reports the peer unreachable in either direction.
	suspected bool
	// life is cancelled and replaced when the peer becomes suspected, which cancels the calls in flight.
	life context.Context
	end  context.CancelFunc
}

func newPeer(store, addr string, env Env, c *counters) *peer {
	p := &peer{store: store, addr: addr, client: env.Client(addr), env: env, slots: make(chan struct{}, maxCallsPerPeer), counters: c}
	p.life, p.end = context.WithCancel(context.Background())
	return p
}

// suspect trips the breaker and cancels the calls in flight or, if suspected is false, closes the breaker.
func (p *peer) suspect(suspected bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.suspected = suspected
	if !suspected {
		p.breaker = breaker{}
		return
	}
	p.breaker.trip(p.env.Now())
	p.end()
	p.life, p.end = context.WithCancel(context.Background())
}

// close cancels the calls in flight to a peer that is no longer used.
func (p *peer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end()
}

// open reports whether the breaker currently rejects calls.
func (p *peer) open() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, open := p.breaker.open(p.env.Now())
	return open
}

// call makes one call within attemptTimeout. Its error is a *shard.Unavailable, or a *shard.Overloaded if no slot became free.
// The error is ambiguous only if the request may have been sent and no response rules out an effect. An error that the peer
// returned is wrapped, so callers can inspect it.
func (p *peer) call(ctx context.Context, do func(context.Context) error) error {
	return p.callWithin(ctx, attemptTimeout, func(ctx context.Context, _ func()) error { return do(ctx) })
}

// callWithin is call with a different time limit. A long call invokes responding once the peer has begun to respond, so that
// other calls need not wait for its end if it is the breaker's probe.
func (p *peer) callWithin(ctx context.Context, limit time.Duration, do func(ctx context.Context, responding func()) error) error {
	attempt, cancel := p.env.WithTimeout(ctx, limit)
	defer cancel()
	p.mu.Lock()
	wait, open := p.breaker.open(p.env.Now())
	life := p.life
	p.mu.Unlock()
	if open {
		return p.breakerError(wait)
	}
	stop := p.env.AfterFunc(life, cancel)
	defer stop()
	select {
	case p.slots <- struct{}{}:
	default:
		if err := p.awaitSlot(ctx, attempt, life); err != nil {
			return err
		}
	}
	defer func() { <-p.slots }()
	p.mu.Lock()
	probe, wait, ok := p.breaker.admit(p.env.Now())
	p.mu.Unlock()
	if !ok {
		return p.breakerError(wait)
	}
	report := func(result callResult) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.breaker.done(p.env.Now(), probe, result)
		probe = false
	}
	responding := func() {
		if probe { // Other calls count only when they end, or reads that start and then stall would never trip the breaker.
			report(responded)
		}
	}
	var sent atomic.Bool
	began := p.env.Now()
	err := do(httptrace.WithClientTrace(attempt, &httptrace.ClientTrace{
		// The transport may retry on another connection if the first turns out to be closed before anything was sent.
		GetConn: func(string) { sent.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { sent.Store(true) },
	}), responding)
	result := classify(ctx, attempt, err, sent.Load(), p.env.Now().Sub(began))
	p.counters.calls.Add(1)
	if result == failed || result == unreachable {
		p.counters.callsFailed.Add(1)
	}
	report(result)
	if err == nil {
		return nil
	}
	return &callError{err: err, unavailable: shard.Unavailable{
		Reason:     fmt.Sprintf("call store %s at %s: %v", p.store, p.addr, err),
		RetryAfter: retryAfter, Ambiguous: sent.Load() && !hadNoEffect(err),
	}}
}

// awaitSlot takes a slot when one is free. It gives up after attemptTimeout, even for a call with a longer time limit.
func (p *peer) awaitSlot(ctx, attempt, life context.Context) error {
	waiting, cancel := p.env.WithTimeout(attempt, attemptTimeout)
	defer cancel()
	select {
	case p.slots <- struct{}{}:
		return nil
	case <-waiting.Done():
		if life.Err() != nil {
			return p.breakerError(minCoolDown)
		}
		return p.slotError(ctx)
	}
}

// call invokes a method of p.client through peer.call.
func call[Req, Res any](ctx context.Context, p *peer, method func(context.Context, *Req) (*Res, error), req *Req) (*Res, error) {
	var res *Res
	if err := p.call(ctx, func(ctx context.Context) (err error) {
		res, err = method(withTraceHeaders(ctx), req)
		return err
	}); err != nil {
		return nil, err
	}
	return res, nil
}

// breakerError returns the error for a call that the breaker rejects.
func (p *peer) breakerError(wait time.Duration) error {
	return &shard.Unavailable{
		Reason:     fmt.Sprintf("store %s at %s is not responding", p.store, p.addr),
		RetryAfter: max(wait, minCoolDown/10),
	}
}

// slotError returns the error for a call that timed out waiting for a slot.
func (p *peer) slotError(ctx context.Context) error {
	reason := fmt.Sprintf("%d calls to store %s are already in flight", maxCallsPerPeer, p.store)
	if err := ctx.Err(); err != nil {
		reason = fmt.Sprintf("%s: %v", reason, err)
	}
	return &shard.Overloaded{Reason: reason, RetryAfter: retryAfter}
}

// callError is a *shard.Unavailable that also wraps the error that the call returned.
type callError struct {
	unavailable shard.Unavailable
	err         error
}

func (e *callError) Error() string   { return e.unavailable.Error() }
func (e *callError) Unwrap() []error { return []error{&e.unavailable, e.err} }

// hadNoEffect reports whether the peer responded that it did nothing. The handler uses these codes only before it starts any
// work.
func hadNoEffect(err error) bool {
	if !rpcerror.IsResponse(err) {
		return false
	}
	switch connect.CodeOf(err) {
	case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeAlreadyExists,
		connect.CodeResourceExhausted, connect.CodeUnavailable, connect.CodeUnimplemented:
		return true
	}
	return false
}

// classify returns what a finished call reveals about the peer. ctx is the caller's context and attempt is the call's.
func classify(ctx, attempt context.Context, err error, sent bool, took time.Duration) callResult {
	switch {
	case err == nil || rpcerror.IsResponse(err):
		return responded
	case errors.Is(ctx.Err(), context.Canceled):
		return undecided
	case ctx.Err() != nil && took < minFailureWait:
		return undecided
	case ctx.Err() != nil:
		return failed
	case !sent && (attempt.Err() != nil || isTimeout(err)):
		return unreachable
	}
	return failed
}

func isTimeout(err error) bool {
	var netErr net.Error
	return errors.As(err, &netErr) && netErr.Timeout()
}
