package eventlog

import (
	"testing"

	"github.com/carillon-scheduler/carillon/shard"
)

func TestCapMovesOnlyPositionsBeyondTheEndOfTheGivenShards(t *testing.T) {
	m, err := shard.EvenMap(1, 1, 2).Apply(shard.Split{Parent: 1, Heir: 3, Other: 4, Pivot: 1000, Version: 2})
	if err != nil {
		t.Fatal(err)
	}
	cursor := func(positions ...position) string { return Cursor{cluster: 1, positions: positions}.String() }
	// The logs are in the shards 3, 2 and 4.
	got := Cap(cursor(position{5, 20, 3}, position{5, 20, 3}, position{5, 8, 3}), m, map[uint32]uint64{3: 10, 4: 10})
	if want := cursor(position{5, 10, 0}, position{5, 20, 3}, position{5, 8, 3}); got != want {
		parsed, _ := ParseCursor(got)
		t.Errorf("the checkpoint became %+v", parsed)
	}
	if got := Cap("", m, map[uint32]uint64{3: 0}); got != "" {
		t.Errorf("the checkpoint of the oldest event became %q", got)
	}
}
