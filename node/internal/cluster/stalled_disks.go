package cluster

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/peer"
)

const (
	// A node whose disk stalls reports that every stallReportEvery, and a report is valid for stallReportTTL.
	stallReportEvery = time.Second
	stallReportTTL   = 3 * time.Second
)

// StalledDisks knows which nodes have the alarm "disk-stalled". Unlike the failure detector's suspicion, that lasts through the
// pauses between stalls.
type StalledDisks struct {
	gossip *Gossip
	own    atomic.Bool
	// reported maps a peer's store to the time of its last report.
	reported sync.Map
}

// NewStalledDisks registers its messages with gossip.
func NewStalledDisks(gossip *Gossip) *StalledDisks {
	d := &StalledDisks{gossip: gossip}
	gossip.Publish(Topic{
		Kind: KindDiskStalled, Period: stallReportEvery, OnDemand: true,
		State: func() ([][]byte, bool, error) {
			if !d.own.Load() {
				return nil, true, nil
			}
			return [][]byte{nil}, false, nil
		},
	})
	gossip.Subscribe(KindDiskStalled, func(from string, _ []byte) error {
		d.reported.Store(from, time.Now())
		return nil
	})
	return d
}

// SetOwn records whether this node's disk stalls. It never blocks.
func (d *StalledDisks) SetOwn(stalled bool) {
	d.own.Store(stalled)
	d.gossip.Changed(KindDiskStalled)
}

// Has reports whether the disk of a store stalls. The store may be this node's.
func (d *StalledDisks) Has(store string) bool {
	if store == d.gossip.peers.self {
		return d.own.Load()
	}
	at, ok := d.reported.Load(store)
	return ok && time.Since(at.(time.Time)) < stallReportTTL
}

// PrefersPeers reports whether this node's disk stalls while a healthy peer could serve its clients. Without such a peer, as when
// all nodes share the storage, slow service is better than none.
func (d *StalledDisks) PrefersPeers() bool {
	return d.own.Load() && slices.ContainsFunc(d.gossip.peers.HomeStatus(), func(p peer.PeerStatus) bool {
		return p.Connected && !p.Suspect && p.Clock.OK && !d.Has(p.Store)
	})
}
