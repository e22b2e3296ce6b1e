package placement

import (
	"time"

	"github.com/carillon-scheduler/carillon/control"
)

// Sightings tracks how long each store has been live or unreachable. The zero value has observed nothing, so a newly
// elected controller waits the full period before it considers a store lost or stable. It is not safe for concurrent
// use.
type Sightings struct {
	seen map[string]sighting
}

type sighting struct {
	live   bool
	bootID string
	since  time.Time
}

// Observe sets each store's For to the time since it was first observed with its current liveness and boot id. A live
// store on its first start gets at least settleTime.
func (s *Sightings) Observe(stores []control.StoreView, now time.Time) {
	seen := make(map[string]sighting, len(stores))
	for i := range stores {
		store := &stores[i]
		one, known := s.seen[store.UUID]
		if !known || one.live != store.Live || one.bootID != store.BootID {
			one = sighting{live: store.Live, bootID: store.BootID, since: now}
		}
		seen[store.UUID] = one
		store.For = now.Sub(one.since)
		if store.Live && store.Boots == 1 {
			// A store on its first start is not recovering from a failure, so it may receive leaderships immediately.
			store.For = max(store.For, settleTime)
		}
	}
	s.seen = seen
}
