package splitter

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/peer"
)

func TestAReportIsAwaitedOnlyWhileItsNodeSendsHeartbeats(t *testing.T) {
	for store, want := range map[string]time.Duration{
		"frozen": reachableEvery, "freezes now": cluster.SilentAfter, "slow disk": callTimeout, "not suspected": callTimeout, "local": callTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
			defer cancel()
			ctx, stop := whileReachable(ctx, func() []peer.PeerStatus {
				return []peer.PeerStatus{
					{Store: "frozen", Suspect: true, SilentFor: time.Minute}, {Store: "freezes now", Suspect: true, SilentFor: time.Since(began)},
					{Store: "slow disk", Suspect: true}, {Store: "not suspected", SilentFor: time.Minute},
				}
			}, store)
			defer stop()
			if <-ctx.Done(); time.Since(began) != want {
				t.Errorf("%s: waited %v, want %v", store, time.Since(began), want)
			}
		})
	}
}
