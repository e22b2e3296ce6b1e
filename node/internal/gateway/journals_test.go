package gateway

import (
	"encoding/binary"
	"testing"
)

func TestAPeersMessageWakesOnlyTheWaitersOfItsJournals(t *testing.T) {
	gw := &Gateway{}
	named, _, _ := gw.Journals.Watch([]uint64{1, 1 << 60})
	other, _, _ := gw.Journals.Watch([]uint64{2})
	stopped, stop, _ := gw.Journals.Watch([]uint64{1 << 60})
	stop()
	payload := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, 3), 1<<60)
	if err := gw.receiveJournals("peer", payload[1:]); err == nil {
		t.Error("a truncated message was accepted")
	}
	if err := gw.receiveJournals("peer", payload); err != nil || len(named) != 1 || len(other)+len(stopped) != 0 {
		t.Errorf("got %v, and the waiters have %d, %d and %d wakes", err, len(named), len(other), len(stopped))
	}
}
