package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
)

func TestAnAnnouncedLeaderExpiresUnlessItIsRepeated(t *testing.T) {
	l := &Leaders{byShard: map[uint32]leadership{}}
	l.learn("a", map[uint32]uint64{7: 3}, time.Now().Add(-leaderExpiry))
	if l.announced(7).overrides("", 3) {
		t.Error("a store that has stopped announcing its leadership still counts as the leader")
	}
	l.learn("a", map[uint32]uint64{7: 3}, time.Now())
	if !l.announced(7).overrides("", 3) {
		t.Error("a repeated leadership does not count")
	}
	if l.announced(7).overrides("b", 3) || !l.announced(7).overrides("b", 2) {
		t.Error("an announcement must override the local replica's leader only with a higher term")
	}
}

func TestTheHintNeedsMoreThanHalfOfAllShards(t *testing.T) {
	for leaders, want := range map[string]routing.LeaderHint{
		"a b a a": routing.LeaderSelf, "b b b": routing.LeaderOther, "a a b b": routing.LeaderNone,
		"a a": routing.LeaderNone, "": routing.LeaderNone,
	} {
		if got := hintFor("a", strings.Fields(leaders), 4); got != want {
			t.Errorf("leaders %q: got %q, want %q", leaders, got, want)
		}
	}
}
