package call

import (
	"fmt"
	"sync"
	"time"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// These equal the bounds of the dispatcher's waiting polls and of the audit log's queue.
const (
	maxWaitingClaims = 20_000
	maxWaitingAudits = 4096
)

// Pools keep one identity from using up what the callers of a node share. They are safe for concurrent use.
type Pools struct {
	events, Results, Claims, Audit Pool
	Slots                          slotQueues
}

func NewPools() *Pools {
	return &Pools{
		events:  Pool{awaited: "events", size: eventlog.MaxPollers},
		Results: Pool{awaited: "results", size: eventlog.MaxAwaiters},
		Claims:  Pool{awaited: "work", size: maxWaitingClaims},
		Audit:   Pool{awaited: "the audit log", size: maxWaitingAudits},
	}
}

// ForWait returns the pool that a request waits in, or nil if it is not a long poll.
func (p *Pools) ForWait(req any) *Pool {
	switch req := req.(type) {
	case *v1.ReadEventsRequest:
		if req.Wait.AsDuration() > 0 {
			return &p.events
		}
	case *v1.ClaimRequest:
		if req.Wait.AsDuration() > 0 {
			return &p.Claims
		}
	case *v1.AwaitJournalRequest:
		if req.Wait.AsDuration() > 0 {
			return &p.Results
		}
	}
	if WaitsForResult(req) {
		return &p.Results
	}
	return nil
}

// IsWithinShare reports whether a caller that holds some of a pool's used slots may take another: it must hold fewer than are free.
// One caller therefore gets at most half of the pool, a second one half of the rest, and so on, while many small callers can fill it.
func IsWithinShare(held, used, size int) bool { return held < size-used }

// Pool counts the waiting calls of each identity.
type Pool struct {
	awaited string
	size    int

	mu   sync.Mutex
	used int
	held map[string]int
}

// Enter takes a slot, or fails with *Overloaded.
func (p *Pool) Enter(identity string) (leave func(), err error) {
	if identity == "" {
		return func() {}, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if held := p.held[identity]; !IsWithinShare(held, p.used, p.size) {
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

// WaitsForResult reports whether req is a long poll for a result.
func WaitsForResult(req any) bool {
	get, _ := req.(*v1.GetExecutionRequest)
	_, isWaitJob := req.(*v1.WaitJobRequest)
	return isWaitJob || get.GetWait() != nil
}
