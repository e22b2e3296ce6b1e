package cluster

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// pairedNode is one of two nodes, and its transport to the other.
type pairedNode struct {
	noTransport
	*StalledDisks
	other  *pairedNode
	status peer.PeerStatus
}

func (n *pairedNode) Peers() []peer.PeerStatus { return []peer.PeerStatus{n.other.status} }

func (n *pairedNode) SendMessage(_ string, kind byte, payload []byte) {
	n.other.gossip.Receive(n.status.Store, Kind(kind), payload)
}

// startPair must be called in a synctest bubble.
func startPair(t *testing.T) (a, b *pairedNode) {
	a, b = &pairedNode{}, &pairedNode{}
	a.other, b.other = b, a
	for store, n := range map[string]*pairedNode{"a": a, "b": b} {
		peers := NewPeers(store, nil)
		peers.transport = n
		peers.Set([]control.StoreRecord{{UUID: "a", Addr: "a:1", State: control.StoreUp}, {UUID: "b", Addr: "b:1", State: control.StoreUp}})
		n.status = peer.PeerStatus{Store: store, Connected: true, Clock: peer.ClockStatus{Known: true, OK: true}}
		n.StalledDisks = NewStalledDisks(NewGossip(peers, slog.New(slog.DiscardHandler)))
		go n.gossip.Run(t.Context())
	}
	return a, b
}

func TestANodeWithAStalledDiskPrefersOnlyAHealthyPeer(t *testing.T) {
	for name, c := range map[string]struct {
		change func(b *pairedNode)
		want   bool
	}{
		"healthy":      {func(*pairedNode) {}, true},
		"disconnected": {func(b *pairedNode) { b.status.Connected = false }, false},
		"suspect":      {func(b *pairedNode) { b.status.Suspect = true }, false},
		"starting":     {func(b *pairedNode) { b.status.Clock.OK = false }, false},
		"stalled too":  {func(b *pairedNode) { b.SetOwn(true) }, false},
		"recovered": {func(b *pairedNode) {
			b.SetOwn(true)
			time.Sleep(time.Minute)
			b.SetOwn(false)
		}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, b := startPair(t)
			c.change(b)
			if a.PrefersPeers() {
				t.Errorf("a healthy node prefers a peer that is %s", name)
			}
			a.SetOwn(true)
			time.Sleep(time.Minute)
			if got := a.PrefersPeers(); got != c.want {
				t.Errorf("with a peer that is %s, PrefersPeers is %t", name, got)
			}
		})
	}
}

func TestBalancingGivesNoLeadershipToAStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startPair(t)
		a.SetOwn(true)
		synctest.Wait()
		for _, controller := range []*pairedNode{a, b} {
			transfers := &Transfers{Watchdog: &Watchdog{Peers: controller.gossip.peers, StalledDisks: controller.StalledDisks}}
			err := transfers.MoveForBalance(t.Context(), placement.Transfer{Shard: 1, From: "b", To: "a"})
			if err == nil || !strings.Contains(err.Error(), "stalls") {
				t.Errorf("controller %s: got %v", controller.status.Store, err)
			}
		}
	})
}
