package rpc

import (
	"fmt"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/shard"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These equal the bounds of the dispatcher's waiting polls and of the audit log's queue.
const (
	maxWaitingClaims = 20_000
	maxWaitingAudits = 4096
)

// pools keep one identity from using up what the callers of a node share. They are safe for concurrent use.
type pools struct {
	events, results, claims, audit pool
	slots                          slotQueues
}

func newPools() *pools {
	return &pools{
		events:  pool{awaited: "events", size: eventlog.MaxPollers},
		results: pool{awaited: "results", size: eventlog.MaxAwaiters},
		claims:  pool{awaited: "work", size: maxWaitingClaims},
		audit:   pool{awaited: "the audit log", size: maxWaitingAudits},
	}
}

// forWait returns the pool that a request waits in, or nil if it is not a long poll.
func (p *pools) forWait(req any) *pool {
	switch req := req.(type) {
	case *v1.ReadEventsRequest:
		if req.Wait.AsDuration() > 0 {
			return &p.events
		}
	case *v1.ClaimRequest:
		if req.Wait.AsDuration() > 0 {
			return &p.claims
		}
	}
	if waitsForResult(req) {
		return &p.results
	}
	return nil
}

// poolIdentity returns the identity whose share the call uses. It is empty, for no limit, unless the mode is enforce: otherwise a
// caller could omit its credentials, and all anonymous callers would count as one.
func (c *callerState) poolIdentity() string {
	if c.mode != access.Enforce || c.principal == nil {
		return ""
	}
	return c.principal.Name
}

// isWithinShare reports whether a caller that holds some of a pool's used slots may take another: it must hold fewer than are free.
// One caller therefore gets at most half of the pool, a second one half of the rest, and so on, while many small callers can fill it.
func isWithinShare(held, used, size int) bool { return held < size-used }

// pool counts the waiting calls of each identity.
type pool struct {
	awaited string
	size    int

	mu   sync.Mutex
	used int
	held map[string]int
}

// enter takes a slot, or fails with *Overloaded.
func (p *pool) enter(identity string) (leave func(), err error) {
	if identity == "" {
		return func() {}, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if held := p.held[identity]; !isWithinShare(held, p.used, p.size) {
		return nil, &shard.Overloaded{RetryAfter: time.Second, Reason: fmt.Sprintf(
			"%s already has %d calls waiting for %s on this node, which is its share of the limit of %d", identity, held, p.awaited, p.size)}
	}
	if p.held == nil {
		p.held = map[string]int{}
	}
	p.used++
	p.held[identity]++
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.used--
		if p.held[identity]--; p.held[identity] == 0 {
			delete(p.held, identity)
		}
	}, nil
}
