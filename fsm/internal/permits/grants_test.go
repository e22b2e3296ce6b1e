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
