package permits

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestALateWordRaisesNothing: what a shard said of a grant before it said less does not bring back what others have by now.
func TestALateWordRaisesNothing(t *testing.T) {
	g := &grants{Grants: &storagev1.Grants{Version: 9, Shards: []*storagev1.Grant{
		{Shard: 1, Version: 9, Taken: 8, HeldConcurrency: 5},
	}}}
	for _, held := range []uint32{3, 1, 3} {
		g.took(&storagev1.PermitsTaken{Shard: 1, Version: 9, Concurrency: held})
	}
	if got := g.Shards[0].HeldConcurrency; got != 1 {
		t.Errorf("the shard may have %d, it said 1 since it said 3", got)
	}
}

func TestIdlePermitsAreReclaimedWhileABusyShardExceedsItsGrant(t *testing.T) {
	for reclaimsIdle, want := range map[bool]uint32{false: 0, true: 1} {
		busy := &storagev1.Grant{Shard: 1, Version: 1, Taken: 1, Concurrency: 2, HeldConcurrency: 3}
		idle := &storagev1.Grant{Shard: 2, Version: 2, Taken: 2, Concurrency: 4, HeldConcurrency: 4}
		waiting := &storagev1.Grant{Shard: 3, Version: 3, Taken: 3, WantConcurrency: 1, AskedMs: 1}
		g := &grants{Grants: &storagev1.Grants{Version: 3, Shards: []*storagev1.Grant{busy, idle, waiting}}, nowMS: 1, reclaimsIdle: reclaimsIdle}
		g.share(&concurrency, 7)
		g.took(&storagev1.PermitsTaken{Shard: idle.Shard, Version: idle.Version, Concurrency: idle.Concurrency})
		if g.share(&concurrency, 7); waiting.Concurrency != want {
			t.Errorf("reclaimsIdle %v: the waiting shard has %d permits, want %d", reclaimsIdle, waiting.Concurrency, want)
		}
	}
}
