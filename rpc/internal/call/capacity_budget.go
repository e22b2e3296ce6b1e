package call

import (
	"container/list"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// The capacity files divide what the calls on a node share among the callers: memory for requests, and slots for waiting calls and
// expensive work. The transport and the guard use them. Their types are safe for concurrent use.

const (
	// ShedLag is how far behind the minimum transfer rate a caller must be to lose its memory to any other request.
	ShedLag = time.Second
	// shedInterval is how long ordinary requests skip the search for such callers after one that freed too little.
	shedInterval = 100 * time.Millisecond
	// maxIdentityBytes is how much of the budget the ordinary requests of one identity may use.
	maxIdentityBytes = limits.MaxInflightBytes / 4 * 3
)

// Budget bounds the memory of the request messages that a node is receiving or working on, and of the pages that it is sending. It is safe
// for concurrent use.
//
// A request is charged for the bytes that have arrived, never for those it announces. Heartbeats and completions, which
// keep leases alive, may exceed the common limit by a reserve. When even that is used up they take the memory of requests
// that are waiting for their callers, so no caller can lock them out by stalling, on whichever route.
type Budget struct {
	mu   sync.Mutex
	used int64
	// byIdentity has the nonzero sums of the charges that have an identity.
	byIdentity map[string]int64
	// charges lists the nonzero charges, oldest first.
	charges  list.List
	nextShed time.Time
}

// Charge is one request's part of the budget.
type Charge struct {
	// Caller and identity are set before the charge is first used; the other fields are guarded by budget.mu.
	Caller   interrupter
	Identity string
	size     int64
	element  *list.Element
}

// interrupter is the part of an httpserver.Transfer that other requests use.
type interrupter interface {
	Interrupt(minLag time.Duration) bool
}

// Tier is how much of the budget a request may use.
type Tier int

const (
	// TierPage is the response to a paged call. It may use half of the budget, so that readers cannot keep new work out.
	TierPage Tier = iota
	// TierWorkerPage is a page that a worker needs to continue an execution. It may use three quarters.
	TierWorkerPage
	TierOrdinary
	// TierLargeReport is a heartbeat or completion of more than limits.SmallReportBytes. It may use half of the reserve.
	TierLargeReport
	TierSmallReport
)

var tierLimits = [...]int64{
	TierPage:        limits.MaxInflightBytes / 2,
	TierWorkerPage:  limits.MaxInflightBytes / 4 * 3,
	TierOrdinary:    limits.MaxInflightBytes,
	TierLargeReport: limits.MaxInflightBytes + limits.ReportReserveBytes/2,
	TierSmallReport: limits.MaxInflightBytes + limits.ReportReserveBytes,
}

func (t Tier) limit() int64 { return tierLimits[t] }

// Resize sets the size of a charge, and reports whether the budget allowed it. Shrinking always succeeds.
func (b *Budget) Resize(c *Charge, size int64, t Tier) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if size > c.size && t <= TierOrdinary && c.Identity != "" && b.byIdentity[c.Identity]+size-c.size > maxIdentityBytes {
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
func (b *Budget) reclaim(c *Charge, target int64, t Tier) bool {
	if b.used <= target {
		return true
	}
	if t > TierOrdinary {
		return b.shed(c, target, ShedLag) || b.shed(c, target, 0)
	}
	now := time.Now()
	if now.Before(b.nextShed) {
		return false
	}
	if b.shed(c, target, ShedLag) {
		return true
	}
	b.nextShed = now.Add(shedInterval)
	return false
}

// shed interrupts callers that are at least minLag behind, oldest first, until at most target bytes are used. Their
// requests end at once, so their memory counts as free. mu must be held.
func (b *Budget) shed(except *Charge, target int64, minLag time.Duration) bool {
	for e := b.charges.Front(); e != nil && b.used > target; {
		c := e.Value.(*Charge)
		e = e.Next()
		if c != except && c.Caller.Interrupt(minLag) {
			b.set(c, 0)
		}
	}
	return b.used <= target
}

// set changes the size of a charge. mu must be held.
func (b *Budget) set(c *Charge, size int64) {
	b.used += size - c.size
	if c.Identity != "" {
		if b.byIdentity == nil {
			b.byIdentity = map[string]int64{}
		}
		if b.byIdentity[c.Identity] += size - c.size; b.byIdentity[c.Identity] == 0 {
			delete(b.byIdentity, c.Identity)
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

// Usage returns the bytes in use, and the numbers of requests and identities that use them.
func (b *Budget) Usage() (bytes int64, requests, identities int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used, b.charges.Len(), len(b.byIdentity)
}
