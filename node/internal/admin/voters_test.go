package admin

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestShardsOfAVerificationShareOneStatusUntilARetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := 0
		cache := &voterCache{describe: func(context.Context, int, int) (backend.ClusterStatus, error) {
			requests++
			time.Sleep(statusTimeout)
			return backend.ClusterStatus{
				Nodes:  []backend.NodeStatus{{Name: "n1", Store: "a", StartedMS: 1}, {Name: "n2", Store: "b"}},
				Shards: []backend.ShardStatus{{ID: 1, ReplicaStores: []string{"a"}}, {ID: 2, ReplicaStores: []string{"b", "c"}}},
			}, nil
		}}
		for shard, want := range map[uint32][]voter{1: {{"a", "n1", false}}, 2: {{"b", "n2", true}, {"c", "c", false}}, 3: nil} {
			if got, _, err := cache.of(t.Context(), shard); err != nil || !slices.Equal(got, want) || requests != 1 {
				t.Errorf("shard %d: voters %v, %v, after %d status requests", shard, got, err, requests)
			}
		}
		time.Sleep(verifyRetryPause)
		if _, _, err := cache.of(t.Context(), 1); err != nil || requests != 2 {
			t.Errorf("a retry: %v, after %d status requests", err, requests)
		}
	})
}

func TestOnlyStandbysThatAreFollowingTheirLeaderAreVerified(t *testing.T) {
	status := backend.ClusterStatus{Shards: []backend.ShardStatus{{ID: 1, ReplicaStores: []string{"voter"}, Members: []backend.ReplicaStatus{
		{Store: "voter", Active: true},
		{Store: "standby", Learner: true, Active: true},
		{Store: "future voter", Learner: true, Active: true},
		{Store: "cut from its leader", Learner: true},
		{Store: "receiving a snapshot", Learner: true, Active: true, Snapshot: true},
	}}}}
	for _, m := range status.Shards[0].Members {
		status.Nodes = append(status.Nodes, backend.NodeStatus{Store: m.Store, StartedMS: 1})
	}
	status.Shards[0].Members = append(status.Shards[0].Members, backend.ReplicaStatus{Store: "unreachable", Learner: true, Active: true})
	cache := &voterCache{
		describe:  func(context.Context, int, int) (backend.ClusterStatus, error) { return status, nil },
		isStandby: func(_ uint32, store string) bool { return store != "future voter" },
	}
	voters, standbys, err := cache.of(t.Context(), 1)
	if err != nil || len(voters) != 1 || !slices.Equal(standbys, []voter{{"standby", "standby", false}}) {
		t.Errorf("voters %v, standbys %v, %v", voters, standbys, err)
	}
}
