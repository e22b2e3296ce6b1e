package connectors

import (
	"cmp"
	"fmt"
	"maps"
	"sync"
	"time"
)

// claimLifetime is how long a node counts as running a connector after it last said so.
const claimLifetime = 4 * checkInterval

// claimFormat is the message between nodes: a connector's id, and since when the sender has been running it. Further fields are ignored.
const claimFormat = "%s %d"

// election chooses the node for each exclusive connector: the one that has run it without a problem for longest. Nodes that cannot
// reach each other may both run it. It is safe for concurrent use.
type election struct {
	store     string
	broadcast func(payload []byte)

	mu     sync.Mutex
	claims map[claimant]claim
}

type claimant struct{ connector, store string }

type claim struct {
	sinceMS  int64
	received time.Time
}

// announce tells the other nodes that this one runs a connector.
func (e *election) announce(connector string, sinceMS int64) {
	e.broadcast(fmt.Appendf(nil, claimFormat, connector, sinceMS))
}

func (e *election) receive(from string, payload []byte) error {
	who, c := claimant{store: from}, claim{received: time.Now()}
	if _, err := fmt.Sscanf(string(payload), claimFormat, &who.connector, &c.sinceMS); err != nil {
		return fmt.Errorf("claim of a connector: %w", err)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.expire()
	e.claims[who] = c
	return nil
}

// hasSenior reports whether another node has been running a connector since before sinceMS.
func (e *election) hasSenior(connector string, sinceMS int64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.expire()
	for who, c := range e.claims {
		if who.connector == connector && cmp.Or(cmp.Compare(c.sinceMS, sinceMS), cmp.Compare(who.store, e.store)) < 0 {
			return true
		}
	}
	return false
}

func (e *election) expire() {
	maps.DeleteFunc(e.claims, func(_ claimant, c claim) bool { return time.Since(c.received) >= claimLifetime })
}
