package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// Each letter is a node, and "a" is the one that decides.
func TestANodeIsIsolatedOnlyIfItCanServeNothing(t *testing.T) {
	for _, c := range []struct {
		name, peers, lost, leaders, voters string
		want                               bool
	}{
		{"alone from the start", "", "", "", "a", false},
		{"an election after one failure", "bc", "b", "b", "abc", false},
		{"cut off from both peers", "bc", "bc", "bc", "abc", true},
		{"cut off, and all leaders forgotten", "bc", "bc", "", "abc", true},
		{"the only voter of two nodes", "b", "b", "a", "a", false},
		{"the other of two nodes", "b", "b", "b", "b", true},
		{"half of four nodes", "bcd", "cd", "cd", "", true},
		{"a minority with a shard", "bcde", "cde", "bc", "", false},
		{"a minority with the control plane", "bcde", "cde", "c", "abc", false},
		{"a minority with neither", "bcde", "cde", "c", "acd", true},
	} {
		var peers []peer.PeerStatus
		for name := range strings.SplitSeq(c.peers, "") {
			peers = append(peers, peer.PeerStatus{Store: name, Addr: name + ":1", LastHeard: time.Unix(1, 0), Connected: true, Suspect: strings.Contains(c.lost, name)})
		}
		var members []control.Member
		for name := range strings.SplitSeq(c.voters, "") {
			members = append(members, control.Member{PeerURL: "https://" + name + ":1"})
		}
		if got := isIsolated(peers, func() []string { return strings.Split(c.leaders, "") }, func() []control.Member { return members }); got != c.want {
			t.Errorf("%s: isolated is %t", c.name, got)
		}
	}
}

func TestANodeThatStartsBeforeItsPeersIsNotIsolatedAtOnce(t *testing.T) {
	for waited, want := range map[time.Duration]bool{0: false, firstContactTimeout - 1: false, firstContactTimeout: true} {
		peers := []peer.PeerStatus{{Store: "b", SilentFor: waited}, {Store: "c", SilentFor: waited, Suspect: true}}
		if got := isIsolated(peers, func() []string { return nil }, func() []control.Member { return nil }); got != want {
			t.Errorf("after %v without contact, isolated is %t", waited, got)
		}
	}
}
