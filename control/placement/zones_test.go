package placement

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// inZones puts each store of v in the zone named by the letter at its position. A dot stands for no locality.
func inZones(v control.View, zones string) control.View {
	for i, zone := range zones {
		if zone != '.' {
			v.Stores[i].Locality = control.Locality{Zone: string(zone)}
		}
	}
	return v
}

func TestPlaceInZones(t *testing.T) {
	for _, c := range []struct{ name, stores, zones, shards, changes string }{
		{"already spread", "a b c d e f", "xxyyzz", "Ace Bdf", ""},
		{"a growing shard takes the other zones", "a b c d e", "xxxyz", "A", "1:ade"},
		{"a lost replica stays in its zone, though another store is emptier", "a b c d e! f", "xxyyzz", "Ace Acf", "1:acf"},
		{"so does a drained one", "a b c d e~ f", "xxyyzz", "Ace Acf", "1:acf"},
		{"a zone that is briefly down is waited for", "a b c d e- f-", "xxyyzz", "Ace Bdf", ""},
		{"a lost zone's replicas go to the others", "a b c d e-- f--", "xxyyzz", "Ace Bdf", "1:acb 2:bda"},
		{"and return with it", "a b c d", "xxyz", "Abc", "1:adc"},
		{"but not at once", "a b c d+", "xxyz", "Abc", ""},
		{"the follower moves, not the leader", "a b c d", "xxyz", "aBc", "1:dbc"},
		{"a second zone is better than one", "a b c d", "xxxy", "Abc", "1:adc"},
		{"two zones cannot do better than two and one", "a b c d", "xxyy", "Abc", ""},
		{"not while a replica is down", "a b c- d", "xxyz", "Abc", ""},
		{"rebalancing stays within a zone", "a b c d", "xyzz", "Abc Abc Abc Abc", "1:abd 2:abd"},
		{"even if the stores stay uneven", "a b c d", "xyzz", "Abc Abc Abd Abd", ""},
		{"zones are ignored while a node has none", "a b c d e", "xxyz.", "Abc", ""},
		{"unless that node is gone", "a b c d e!", "xxyz.", "Abc", "1:adc"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var changes []string
			for _, s := range Place(inZones(viewFrom(c.stores, c.shards), c.zones)).Changes {
				changes = append(changes, fmt.Sprintf("%d:%s", s.ID, wordOf(s)))
			}
			equal(t, strings.Join(changes, " "), c.changes)
		})
	}
}

func TestSpreadingLeavesRoomForRepairs(t *testing.T) {
	equal(t, len(Place(inZones(viewFrom("a b c d", strings.Repeat("Abc ", 20)), "xxyz")).Changes), maxSpreading)
}

func TestZonesOfOneNameInDifferentRegionsAreDifferent(t *testing.T) {
	v := inZones(viewFrom("a b c d", "Abc"), "xxyz")
	v.Stores[1].Locality.Region = "elsewhere"
	equal(t, Place(v).Changes, nil)
}

// drawCluster returns 3 to 8 live stores in up to four zones, with settled shards on any three of them.
func drawCluster(t *rapid.T) control.View {
	letters := strings.Split("abcdefgh"[:rapid.IntRange(3, 8).Draw(t, "stores")], "")
	var shards []string
	for range rapid.IntRange(1, 24).Draw(t, "shards") {
		on := rapid.Permutation(letters).Draw(t, "replicas")
		shards = append(shards, strings.ToUpper(on[0])+on[1]+on[2])
	}
	zones := rapid.StringOfN(rapid.RuneFrom([]rune("wxyz")), len(letters), len(letters), -1).Draw(t, "zones")
	return inZones(viewFrom(strings.Join(letters, " "), strings.Join(shards, " ")), zones)
}

// countZones counts the zones of the stores for which in is true.
func countZones(v control.View, in func(store string) bool) int {
	zones := map[control.Locality]bool{}
	for _, s := range v.Stores {
		if in(s.UUID) {
			zones[s.Locality] = true
		}
	}
	return len(zones)
}

// placeUntilRest carries out plans until there are none, and requires every shard to end up in as many zones as the
// usable stores allow. No change may leave a shard in fewer zones unless it replaces a lost or draining replica.
func placeUntilRest(t *rapid.T, v *control.View, destroyed map[string]bool) {
	p := newPlacer(*v)
	usable := func(store string) bool { return slices.Contains(p.usable, store) }
	for rounds := 0; ; rounds++ {
		before := slices.Clone(v.Wanted)
		if !step(t, v, destroyed) {
			break
		}
		for i, s := range before {
			forced := slices.ContainsFunc(s.Replicas, func(r control.Replica) bool { return !usable(r.Store) })
			if !forced && countVoterZones(*v, v.Wanted[i]) < countVoterZones(*v, s) {
				t.Fatalf("%v is in fewer zones than %v", v.Wanted[i], s)
			}
		}
		settle(v, destroyed, func() bool { return true })
		if rounds > 300 {
			t.Fatal("placement never comes to rest")
		}
	}
	for _, s := range v.Wanted {
		if want := min(control.MaxReplicas, countZones(*v, usable)); len(p.usable) >= control.MaxReplicas &&
			countVoterZones(*v, s) != want {
			t.Fatalf("%v is not in %d zones", s, want)
		}
	}
}

func TestShardsSpreadAsZonesComeAndGo(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		v, destroyed := drawCluster(t), map[string]bool{}
		placeUntilRest(t, &v, destroyed)
		for range rapid.IntRange(1, 4).Draw(t, "events") {
			zone := rapid.SampledFrom(v.Stores).Draw(t, "zone").Locality
			event := rapid.SampledFrom([]string{"lost", "drained", "back"}).Draw(t, "event")
			for i := range v.Stores {
				if s := &v.Stores[i]; s.Locality == zone {
					s.Live, s.State, s.For = event != "lost", control.StoreUp, time.Hour
					if event == "drained" {
						s.State = control.StoreDraining
					}
				}
			}
			placeUntilRest(t, &v, destroyed)
		}
	})
}

func TestPlacementIgnoresZonesUnlessEveryNodeHasOne(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		v := drawCluster(t)
		v.Stores[rapid.IntRange(0, len(v.Stores)-1).Draw(t, "unlocated")].Locality = control.Locality{}
		v.Stores[0].Live = rapid.Bool().Draw(t, "live")
		partial := fmt.Sprint(Place(v), SeedStores(control.StoresOf(v)))
		for i := range v.Stores {
			v.Stores[i].Locality = control.Locality{}
		}
		if none := fmt.Sprint(Place(v), SeedStores(control.StoresOf(v))); partial != none {
			t.Fatalf("with some localities %s, with none %s", partial, none)
		}
	})
}

func TestSeedStoresKeepsStoresWithoutLocalitiesInOrder(t *testing.T) {
	equal(t, SeedStores(control.StoresOf(viewFrom("a b c d", ""))), []string{"a", "b", "c", "d"})
}

func TestANewClusterStartsSpreadOverThreeZones(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		v := drawCluster(t)
		zones := countZones(v, func(string) bool { return true })
		for _, s := range control.FirstMap((control.Seed{ClusterID: "c", Shards: 16, Stores: SeedStores(control.StoresOf(v))})).Shards {
			if len(s.Replicas) != control.MaxReplicas || zones >= control.MaxReplicas && countVoterZones(v, s) != control.MaxReplicas {
				t.Fatalf("%v is not spread over the %d zones", s, zones)
			}
		}
	})
}

func TestMajorityZone(t *testing.T) {
	for zones, want := range map[string]string{
		"xyz": "", "xyx": "x", "xxx": "x", "...": "", "x..": "", "xx.": "x", "x": "", "xy": "", "yxxz": "x", "xxyzw": "",
	} {
		var voters []control.Locality
		for _, s := range inZones(viewFrom(strings.Repeat("a ", len(zones)), ""), zones).Stores {
			voters = append(voters, s.Locality)
		}
		if got, ok := control.MajorityZone(voters); got.Zone != want || ok != (want != "") {
			t.Errorf("voters in %s: got %q, %v; want %q", zones, got.Zone, ok, want)
		}
	}
}

func countVoterZones(v control.View, s control.Shard) int {
	return countZones(v, func(store string) bool { return control.HasVoterOn(s, store) })
}
