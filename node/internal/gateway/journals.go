package gateway

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/peer"
)

const journalIDBytes = 8

// JournalsChanged wakes the calls that wait for these journals, on every node. It does not block.
func (gw *Gateway) JournalsChanged(ids []uint64) {
	gw.Journals.Changed(ids)
	for part := range slices.Chunk(ids, peer.MaxMessage/journalIDBytes) {
		payload := make([]byte, 0, len(part)*journalIDBytes)
		for _, id := range part {
			payload = binary.BigEndian.AppendUint64(payload, id)
		}
		gw.Gossip.Broadcast(cluster.KindJournals, payload)
	}
}

// receiveJournals handles the message that JournalsChanged has sent from another node.
func (gw *Gateway) receiveJournals(_ string, payload []byte) error {
	if len(payload)%journalIDBytes != 0 {
		return fmt.Errorf("a list of journals has %d bytes", len(payload))
	}
	ids := make([]uint64, 0, len(payload)/journalIDBytes)
	for id := range slices.Chunk(payload, journalIDBytes) {
		ids = append(ids, binary.BigEndian.Uint64(id))
	}
	gw.Journals.Changed(ids)
	return nil
}
