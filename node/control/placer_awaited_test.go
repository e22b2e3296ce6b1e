package control

import (
	"fmt"
	"testing"
)

func TestAShardThatAwaitsItsNodeGetsNoReplicas(t *testing.T) {
	for _, regions := range []Regions{{}, {Home: "eu", Standby: "us", Epoch: 2}} {
		v := View{Regions: regions, Wanted: []Shard{{ID: 1, NextRID: 1}}}
		for i, region := range []string{"eu", "eu", "eu", "us"} {
			name := fmt.Sprint("n", i)
			record := StoreRecord{UUID: name, Name: name, NodeID: uint64(i + 1), State: StoreUp, Live: true, Locality: Locality{Region: region}}
			v.Stores = append(v.Stores, StoreView{StoreRecord: record, For: lostAfter})
		}
		if plan := Place(v); len(plan.Changes) > 0 {
			t.Errorf("with the regions %+v, the plan is %+v", regions, plan)
		}
	}
}
