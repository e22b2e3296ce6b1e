package placement

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

func TestAShardThatAwaitsItsNodeGetsNoReplicas(t *testing.T) {
	for _, regions := range []control.Regions{{}, {Home: "eu", Standby: "us", Epoch: 2}} {
		v := control.View{Regions: regions, Wanted: []control.Shard{{ID: 1, NextRID: 1}}}
		for i, region := range []string{"eu", "eu", "eu", "us"} {
			name := fmt.Sprint("n", i)
			record := control.StoreRecord{
				UUID:     name,
				Name:     name,
				NodeID:   uint64(i + 1),
				State:    control.StoreUp,
				Live:     true,
				Locality: control.Locality{Region: region},
			}
			v.Stores = append(v.Stores, control.StoreView{StoreRecord: record, For: lostAfter})
		}
		if plan := Place(v); len(plan.Changes) > 0 {
			t.Errorf("with the regions %+v, the plan is %+v", regions, plan)
		}
	}
}
