package control

import (
	"log/slog"
	"testing"
	"testing/synctest"
)

func TestAControllerRunsOnAPlaneWithoutTheOptionalParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := NewMemory()
		var plane Plane
		for _, uuid := range []string{"a", "b", "c"} {
			plane = struct{ Plane }{memory.Plane()}
			_, err := plane.Register(t.Context(), Store{ClusterID: "c", UUID: uuid, Name: uuid, Boots: 1, BootID: uuid})
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := plane.Bootstrap(t.Context(), Seed{ClusterID: "c", Shards: 1, Stores: []string{"a"}}); err != nil {
			t.Fatal(err)
		}
		actual := Actual{Shard: 1, Epoch: 1, Gen: 1, Voters: []Replica{{RID: 1, Store: "a"}}}
		if _, err := plane.PublishShards(t.Context(), []Actual{actual}); err != nil {
			t.Fatal(err)
		}
		c := NewController(ControllerConfig{Plane: plane, Logger: slog.New(slog.DiscardHandler)})
		go func() { _ = c.Run(t.Context()) }() // synctest waits for it
		synctest.Wait()
		v, err := plane.Placement(t.Context())
		if err != nil || !c.Active() || len(v.Wanted[0].Replicas) != MaxReplicas {
			t.Fatalf("active is %t, placement is %+v, error is %v; want an active controller that adds replicas", c.Active(), v.Wanted, err)
		}
	})
}
