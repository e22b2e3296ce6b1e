package fair

import (
	"fmt"
	"testing"
)

// Mixes outlive their polls, so that a worker goes on where it was, but not without end: the one that nobody has used for longest goes.
func TestMixesWithoutPollsAreBounded(t *testing.T) {
	all := NewMixes()
	name := func(i int) []string { return []string{"q", fmt.Sprint("r", i)} }
	busy := all.Join(name(0), nil)
	first := all.Join(name(1), nil)
	first.Charge(0, 1, NoPass)
	all.Leave(first)
	for i := range maxIdleMixes - 1 {
		all.Leave(all.Join(name(i+2), nil))
	}
	if all.Join(name(1), nil) != first {
		t.Error("a mix was forgotten before there were too many")
	}
	all.Leave(first)
	for i := range maxIdleMixes {
		all.Leave(all.Join(name(-i-1), nil))
	}
	if all.Join(name(1), nil) == first || all.Join(name(0), nil) != busy {
		t.Error("what was forgotten is not the mix without a poll")
	}
	all.Leave(all.Join([]string{"q"}, nil))
	if all.idle.Len() > maxIdleMixes || len(all.byKey) > maxIdleMixes+2 {
		t.Errorf("%d mixes, %d of them idle", len(all.byKey), all.idle.Len())
	}
}

// Only the same queues with the same weights are the same mix; a weight of 1 need not be said.
func TestMixesAreDistinguished(t *testing.T) {
	all := NewMixes()
	ab := all.Join([]string{"a", "b"}, nil)
	for _, tc := range []struct {
		queues  []string
		weights map[string]uint32
		same    bool
	}{
		{[]string{"a", "b"}, map[string]uint32{"b": 1}, true},
		{[]string{"a", "b"}, map[string]uint32{"b": 2}, false},
		{[]string{"a", "b"}, map[string]uint32{"a": 2}, false},
		{[]string{"a", "b", "c"}, nil, false},
		{[]string{"a", "c"}, nil, false},
	} {
		if same := all.Join(tc.queues, tc.weights) == ab; same != tc.same {
			t.Errorf("%v with %v: the same is %v", tc.queues, tc.weights, same)
		}
	}
}
