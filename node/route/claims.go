package route

import (
	"sync"
	"time"
)

// claims remembers the ids of claims that were sent to other leaders. When such an id arrives again, all leaders must be
// queried for its leases before it takes new ones. Ids are kept in two generations, which bounds their age and number.
type claims struct {
	mu         sync.Mutex
	young, old map[string]struct{}
	since      time.Time
}

func newClaims(now time.Time) claims { return claims{young: map[string]struct{}{}, since: now} }

// remember records that the claim may have leases on other nodes.
func (c *claims) remember(id string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.age(now)
	c.young[id] = struct{}{}
}

// maybeRetried reports whether the claim may have leases on other nodes.
func (c *claims) maybeRetried(id string, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.age(now)
	_, young := c.young[id]
	_, old := c.old[id]
	return young || old
}

// age starts a new generation when the current one is too old or full. c.mu must be held.
func (c *claims) age(now time.Time) {
	if now.Sub(c.since) >= claimMemory || len(c.young) >= maxClaims {
		c.old, c.young, c.since = c.young, map[string]struct{}{}, now
	}
}
