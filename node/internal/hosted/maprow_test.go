package hosted

import (
	"bytes"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestTheMapRowKeepsItsFormat(t *testing.T) {
	m := shard.EvenMap(7, 1, 300)
	row := slices.Concat([]byte{1, 7, 2, 1, 0xac, 2}, bytes.Repeat([]byte{1}, keys.Slots/2), bytes.Repeat([]byte{0xac, 2}, keys.Slots/2))
	if !bytes.Equal(m.Encode(), row) {
		t.Error("the encoding has changed")
	}
	if got, err := shard.DecodeMap(row); err != nil || !got.Equal(m) {
		t.Errorf("the row does not decode to its map; error: %v", err)
	}
	for name, damaged := range map[string][]byte{
		"empty":         nil,
		"newer format":  slices.Concat([]byte{3}, row[1:]),
		"truncated":     row[:len(row)-1],
		"trailing byte": slices.Concat(row, []byte{1}),
		"unknown shard": slices.Concat(row[:len(row)-2], []byte{9}),
	} {
		if _, err := shard.DecodeMap(damaged); err == nil {
			t.Errorf("%s: the row was accepted", name)
		}
	}
}
