package splitter

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// reachableEvery is how often a request checks that its node still sends heartbeats.
const reachableEvery = 100 * time.Millisecond

// whileReachable returns a context for a request to a store, which ends once the store's heartbeats have stopped. Without it, a frozen or
// partitioned node would add callTimeout to every step, including those that publish a seal. The caller must call stop.
func whileReachable(ctx context.Context, peers func() []peer.PeerStatus, store string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	isSilent := func(p peer.PeerStatus) bool {
		return p.Store == store && p.Suspect && p.SilentFor >= cluster.SilentAfter
	}
	var watch sync.WaitGroup
	watch.Go(func() {
		for loop.Sleep(ctx, reachableEvery) == nil {
			if slices.ContainsFunc(peers(), isSilent) {
				cancel()
			}
		}
	})
	return ctx, func() { cancel(); watch.Wait() }
}
