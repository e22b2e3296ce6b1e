package observe

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

func TestAZoneWithAMajorityIsReported(t *testing.T) {
	for _, c := range []struct {
		name string
		// localities are those of the nodes a, b, c and so on, with "-" for none. The voters are written as those letters.
		localities, shards, members, want string
	}{
		{"spread", "zone=x zone=x zone=y zone=z", "acd bcd", "acd", ""},
		{"no localities", "- - -", "abc", "abc", ""},
		{"regions only", "region=r region=r region=r", "abc", "abc", ""},
		{"a single node", "zone=x", "a", "a", ""},
		{"shards", "zone=x zone=x zone=y zone=y", "abc acd abd", "", "losing zone=x would stop shard 1, 3; losing zone=y would stop shard 2"},
		{"the control plane", "zone=x zone=x zone=y zone=z", "acd", "abc", "losing zone=x would stop the control plane"},
		{
			"a node without a locality", "region=r,zone=x region=r,zone=x -", "abc", "",
			"losing region=r,zone=x would stop shard 1; nothing is spread over zones until these nodes have a --locality: c",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			var stores []control.StoreRecord
			for i, text := range strings.Fields(c.localities) {
				locality, err := control.ParseLocality(strings.TrimPrefix(text, "-"))
				if err != nil {
					t.Fatal(err)
				}
				name := string(rune('a' + i))
				stores = append(stores, control.StoreRecord{UUID: name, Name: name, State: control.StoreUp, Locality: locality})
			}
			voters := map[uint32][]string{}
			for i, word := range strings.Fields(c.shards) {
				voters[uint32(i)+1] = strings.Split(word, "")
			}
			var members []control.Member
			for _, name := range strings.Split(c.members, "") {
				members = append(members, control.Member{Name: control.MemberName(name, name)})
			}
			if got := zoneMajorities(stores, voters, members); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
