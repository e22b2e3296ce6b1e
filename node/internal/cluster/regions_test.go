package cluster

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

func TestStandbysCountOnlyWhileASwitchoverMovesTheVotes(t *testing.T) {
	peers := NewPeers("self", nil)
	peers.Set([]control.StoreRecord{
		{UUID: "eu", Addr: "eu:1", Locality: control.Locality{Region: "eu"}}, {UUID: "us", Addr: "us:1", Locality: control.Locality{Region: "us"}},
	})
	for name, c := range map[string]struct {
		regions control.Regions
		counted []string
	}{
		"no regions": {control.Regions{}, []string{"eu", "us"}},
		"settled":    {control.Regions{Home: "eu"}, []string{"eu"}},
		"preparing":  {control.Regions{Home: "eu", Switchover: &control.Switchover{Phase: control.SwitchoverPreparing}}, []string{"eu"}},
		"moving":     {control.Regions{Home: "us", Switchover: &control.Switchover{Phase: control.SwitchoverMovingShards}}, []string{"eu", "us"}},
	} {
		peers.SetRegions(c.regions, "eu")
		if got := slices.Sorted(slices.Values(peers.HomeOthers())); !slices.Equal(got, c.counted) {
			t.Errorf("%s: counted %v, want %v", name, got, c.counted)
		}
		if peers.IsFar("eu") || peers.IsFar("us") != (c.regions.Home != "") {
			t.Errorf("%s: IsFar is %t for eu and %t for us", name, peers.IsFar("eu"), peers.IsFar("us"))
		}
	}
}
