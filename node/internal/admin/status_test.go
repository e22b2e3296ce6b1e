package admin

import (
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestStatusListsShardsThatNoReachableNodeHas(t *testing.T) {
	shards := map[uint32]backend.ShardStatus{1: {ID: 1, Established: true}}
	addUnreportedShards(shards, []uint32{1, 2}, func(uint32) map[uint64]string { return map[uint64]string{1: "b", 2: "a"} })
	if !shards[1].Established || shards[2].ID != 2 || shards[2].Established || !slices.Equal(shards[2].ReplicaStores, []string{"a", "b"}) {
		t.Errorf("shards %+v", shards)
	}
}

func TestOnlyASuspectPeerWithoutHeartbeatsIsSilent(t *testing.T) {
	got := silentStores([]peer.PeerStatus{
		{Store: "frozen", Suspect: true, SilentFor: cluster.SilentAfter},
		{Store: "slow disk", Suspect: true, SilentFor: cluster.SilentAfter - time.Millisecond},
		{Store: "unheard while this process was paused", SilentFor: time.Minute},
	})
	if !slices.Equal(got, []string{"frozen"}) {
		t.Errorf("silent: %q", got)
	}
}
