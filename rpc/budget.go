package rpc

import (
	"container/list"
	"sync"
	"time"
)

const (
	// shedLag is how far behind the minimum transfer rate a caller must be to lose its memory to any other request.
	shedLag = time.Second
	// shedInterval is how long ordinary requests skip the search for such callers after one that freed too little.
	shedInterval = 100 * time.Millisecond
	// maxIdentityBytes is how much of the budget the ordinary requests of one identity may use.
	maxIdentityBytes = maxInflightBytes / 4 * 3
)

// budget bounds the memory of the request messages that a node is receiving or working on. It is safe for concurrent use.
//
// A request is charged for the bytes that have arrived, never for those it announces. Heartbeats and completions, which
// keep leases alive, may exceed the common limit by a reserve. When even that is used up they take the memory of requests
// that are waiting for their callers, so no caller can lock them out by stalling, on whichever route.
type budget struct {
	mu   sync.Mutex
	used int64
	// byIdentity has the nonzero sums of the charges that have an identity.
	byIdentity map[string]int64
	// charges lists the nonzero charges, oldest first.
	charges  list.List
	nextShed time.Time
}

// charge is one request's part of the budget.
type charge struct {
	// caller and identity are set before the charge is first used; the other fields are guarded by budget.mu.
	caller   interrupter
	identity string
	size     int64
	element  *list.Element
}

// interrupter is the part of an httpserver.Transfer that other requests use.
type interrupter interface {
	Interrupt(minLag time.Duration) bool
}

// tier is how much of the budget a request may use.
type tier int

const (
	ordinary tier = iota
	// largeReport is a heartbeat or completion of more than smallReportBytes. It may use half of the reserve.
	largeReport
	smallReport
)

func (t tier) limit() int64 { return maxInflightBytes + int64(t)*reportReserveBytes/2 }

// resize sets the size of a charge, and reports whether the budget allowed it. Shrinking always succeeds.
func (b *budget) resize(c *charge, size int64, t tier) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if size > c.size && t == ordinary && c.identity != "" && b.byIdentity[c.identity]+size-c.size > maxIdentityBytes {
		return false
	}
	if size > c.size && !b.reclaim(c, t.limit()-(size-c.size), t) {
		return false
	}
	b.set(c, size)
	return true
}

// reclaim tries to bring usage down to target bytes by interrupting the slow callers that tier t may evict, and reports
// whether it succeeded. mu must be held.
func (b *budget) reclaim(c *charge, target int64, t tier) bool {
	if b.used <= target {
		return true
	}
	if t != ordinary {
		return b.shed(c, target, shedLag) || b.shed(c, target, 0)
	}
	now := time.Now()
	if now.Before(b.nextShed) {
		return false
	}
	if b.shed(c, target, shedLag) {
		return true
	}
	b.nextShed = now.Add(shedInterval)
	return false
}

// shed interrupts callers that are at least minLag behind, oldest first, until at most target bytes are used. Their
// requests end at once, so their memory counts as free. mu must be held.
func (b *budget) shed(except *charge, target int64, minLag time.Duration) bool {
	for e := b.charges.Front(); e != nil && b.used > target; {
		c := e.Value.(*charge)
		e = e.Next()
		if c != except && c.caller.Interrupt(minLag) {
			b.set(c, 0)
		}
	}
	return b.used <= target
}

// set changes the size of a charge. mu must be held.
func (b *budget) set(c *charge, size int64) {
	b.used += size - c.size
	if c.identity != "" {
		if b.byIdentity == nil {
			b.byIdentity = map[string]int64{}
		}
		if b.byIdentity[c.identity] += size - c.size; b.byIdentity[c.identity] == 0 {
			delete(b.byIdentity, c.identity)
		}
	}
	c.size = size
	switch {
	case size > 0 && c.element == nil:
		c.element = b.charges.PushBack(c)
	case size == 0 && c.element != nil:
		b.charges.Remove(c.element)
		c.element = nil
	}
}

// usage returns the bytes in use, and the numbers of requests and identities that use them.
func (b *budget) usage() (bytes int64, requests, identities int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used, b.charges.Len(), len(b.byIdentity)
}
