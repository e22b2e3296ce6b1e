package cluster

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

// newcomerAmong returns the store "self" of node n3 among others, whose ids describe them.
func newcomerAmong(others string, startedEmpty bool) newcomer {
	n := newcomer{store: "self", startedEmpty: startedEmpty}
	for _, id := range strings.Fields("self " + others) {
		s := control.StoreRecord{UUID: id, Name: id, State: control.StoreUp}
		switch id {
		case "self", "wiped":
			s.Name = "n3"
		case "gone":
			s.State = control.StoreGone
		default:
			s.Live = id != "down"
		}
		n.stores = append(n.stores, s)
	}
	return n
}

func TestAStartingNodeWaitsForTheShardVotesThatItRestores(t *testing.T) {
	replicas := func(stores string) (all []control.Replica) {
		for _, store := range strings.Fields(stores) {
			all = append(all, control.Replica{Store: store})
		}
		return all
	}
	for _, c := range []struct {
		name, others, desired, voters string
		empty, learns, votes, waits   bool
	}{
		{name: "restarted", others: "a b", desired: "a b self", voters: "a b self", votes: true},
		{name: "restarted beside a dead node", others: "a down", desired: "a down self", voters: "a down self", votes: true},
		{name: "restarted without the control plane", others: "a b", votes: true},
		{name: "restarted while another node is rebuilt", others: "a b c gone", desired: "a b c", voters: "a b gone"},
		{name: "restarted during its rebuild, placement unknown", others: "a b", learns: true, waits: true},
		{name: "empty, placement unknown", others: "a b", empty: true, waits: true},
		{name: "wiped, not placed yet", others: "a b wiped", desired: "a b wiped", voters: "a b wiped", empty: true, waits: true},
		{name: "wiped, promotion not durable", others: "a b wiped", desired: "a b self", voters: "a b wiped", votes: true, waits: true},
		{name: "wiped, rebuilt elsewhere", others: "a b c wiped", desired: "a b c", voters: "a b wiped", waits: true},
		{name: "replaces a removed node", others: "a b gone", desired: "a b gone", voters: "a b gone", empty: true, waits: true},
		{name: "replaces a dead node", others: "a b down", desired: "a b self", voters: "a b down", waits: true},
		{name: "second node", others: "a", desired: "a", voters: "a", empty: true},
		{name: "third node", others: "a b", desired: "a", voters: "a", empty: true, waits: true},
		{name: "fourth node", others: "a b c", desired: "a b self", voters: "a b c", empty: true},
	} {
		if got := newcomerAmong(c.others, c.empty).awaitsShardVote(replicas(c.desired), replicas(c.voters), c.learns || c.votes, c.votes); got != c.waits {
			t.Errorf("%s: waits = %v, want %v", c.name, got, c.waits)
		}
	}
}

func TestAStartingNodeWaitsForTheControlPlanesThirdVoter(t *testing.T) {
	n := newcomerAmong("a b c down", true)
	for text, waits := range map[string]bool{ // a question mark denotes a learner
		"a b self?": true, "a b? self": true, "a b self": false, "a self?": false, "a down? self": false, "a b c self?": false, "": false,
	} {
		var members []control.Member
		for _, word := range strings.Fields(text) {
			store, learner := strings.CutSuffix(word, "?")
			members = append(members, control.Member{Name: control.MemberName(n.record(store).Name, store), Learner: learner, Started: true})
		}
		if got := n.awaitsControlVote(members); got != waits {
			t.Errorf("members %q: waits = %v, want %v", text, got, waits)
		}
	}
}
