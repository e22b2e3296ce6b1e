package placement

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// membersFrom parses members written as the letters of their stores. "a?" is a learner and "a*" is etcd's leader.
func membersFrom(words string) (members []control.Member) {
	for _, word := range strings.Fields(words) {
		store := word[:1]
		members = append(members, control.Member{
			ID: uint64(word[0]), Name: control.MemberName("node-"+store, store), Learner: word[1:] == "?", Leader: word[1:] == "*",
		})
	}
	return members
}

func TestVotersMoveBetweenZones(t *testing.T) {
	for _, c := range []struct{ name, stores, zones, members, next, surplus string }{
		{"already spread", "a b c d", "xyzz", "a b c", "", ""},
		{"an empty zone gets a voter", "a b c d e f", "xxyyzz", "a b c", "e", ""},
		{"two zones cannot do better than two and one", "a b c d", "xxyy", "a b c", "", ""},
		{"but better than three and none", "a b c d", "xxxy", "a b c", "d", ""},
		{"no localities", "a b c d", "....", "a b c", "", ""},
		{"one node has no locality", "a b c d e", "xxyz.", "a b c", "", ""},
		{"not to a node that is down or draining", "a b c d- e~", "xxyzz", "a b c", "", ""},
		{"not while a voter is down", "a b c- d", "xxyz", "a b c", "", ""},
		{"a move that has begun continues", "a b c d e", "xxyzz", "a b c e?", "e", ""},
		{"a learner whose node is down is dropped", "a b c d e-", "xxyzz", "a b c e?", "d", "e"},
		{"a learner is kept while it may fill a vacancy", "a b c- d", "xyzz", "a b c d?", "", ""},
		{"the fourth voter displaces one in the crowded zone", "a b c d", "xxyz", "a b c d", "", "b"},
		{"but not the leader", "a b c d", "xxyz", "a b* c d", "", "a"},
		{"a voter that is down goes first", "a b c d-", "xxyz", "a b c d", "", "d"},
		{"a voter without a locality is never displaced", "a b c d", "....", "a b c d", "", ""},
		{"no removal without a live majority of the rest", "a b- c- d-", "xxyz", "a b c d", "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			stores, members := control.StoresOf(inZones(viewFrom(c.stores, ""), c.zones)), membersFrom(c.members)
			equal(t, control.NextVoter(stores, members), c.next)
			equal(t, control.SurplusMember(control.Regions{}, stores, members), c.surplus)
		})
	}
}

func TestASpareLearnerLetsALostVoterRetire(t *testing.T) {
	equal(t, VoterToRetire(inZones(viewFrom("a b c-- d", ""), "xxyz"), membersFrom("a b c d?")), "c")
}

func TestVotersEndUpInAsManyZonesAsPossible(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		v := drawCluster(t)
		stores, voters := control.StoresOf(v), strings.Split(wordOf(v.Wanted[0]), "")
		members := func() []control.Member { return membersFrom(strings.Join(voters, " ")) }
		for moves := 0; control.NextVoter(stores, members()) != ""; moves++ {
			voters = append(voters, control.NextVoter(stores, members()))
			surplus := control.SurplusMember(control.Regions{}, stores, members())
			voters = slices.DeleteFunc(voters, func(store string) bool { return store == surplus })
			if len(voters) != control.Voters || moves == control.Voters-1 {
				t.Fatalf("the voters are %v after %d moves", voters, moves+1)
			}
		}
		want := min(control.Voters, countZones(v, func(string) bool { return true }))
		if countZones(v, func(store string) bool { return slices.Contains(voters, store) }) != want {
			t.Fatalf("the voters %v are not in %d zones", voters, want)
		}
	})
}
