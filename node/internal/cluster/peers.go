package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

const (
	// SilentAfter is how long a peer's heartbeats must be missing before it is shown as silent. They come five times a second.
	SilentAfter = time.Second
	// Hears checks every probeEvery, for at most probeTimeout. Messages that a node sent before it was killed are assumed to have
	// arrived after probeEvery.
	probeEvery   = 100 * time.Millisecond
	probeTimeout = 1500 * time.Millisecond
	// peerClockMaxAge is how long the clock reading in a peer's heartbeat remains valid.
	peerClockMaxAge = time.Second
)

// transport is the part of peer.Transport that Peers uses.
type transport interface {
	SetPeers(addrs map[string]string)
	SendMessage(to string, kind byte, payload []byte)
	Peers() []peer.PeerStatus
}

// noTransport is the transport of a single node.
type noTransport struct{}

func (noTransport) SetPeers(map[string]string)       {}
func (noTransport) SendMessage(string, byte, []byte) {}
func (noTransport) Peers() []peer.PeerStatus         { return nil }

func (noTransport) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("a single node has no connections to other nodes")
}

// Peers is the directory of the other nodes in the cluster: their stores, names and addresses, and whether they are reachable.
// Placement keeps it up to date. For a single node it is empty. It is safe for concurrent use once OpenNetwork has returned.
type Peers struct {
	// Calls carries forwarded commands and polls while the Network runs.
	Calls callPool
	// Client makes calls to other nodes. OpenNetwork replaces it, transport and relays.
	Client    *http.Client
	transport transport
	relays    func(addr string) []string
	self      string
	lineage   *lineage.Tracker

	mu sync.Mutex
	// stores holds the other nodes by store. all lists every registered store, including this one and those that are gone.
	stores map[string]control.StoreRecord
	all    []control.StoreRecord
	// regions is zero in a cluster without regions.
	regions   control.Regions
	ownRegion string
}

// NewPeers returns an empty directory for the node of the store self. It retires stores that are gone from tracker.
func NewPeers(self string, tracker *lineage.Tracker) *Peers {
	return &Peers{
		self: self, lineage: tracker,
		Client: &http.Client{Transport: noTransport{}}, transport: noTransport{}, relays: func(string) []string { return nil },
	}
}

// Ask makes the calls that are addressed by host and port instead of by store.
func (ps *Peers) Ask() route.Asker { return route.Asker{HTTP: ps.Client} }

// Status returns the state of the connection to each peer.
func (ps *Peers) Status() []peer.PeerStatus { return ps.transport.Peers() }

// Relayed describes each peer that this node reaches only through others, such as "n2 through n3".
func (ps *Peers) Relayed() (relayed []string) {
	peers, names := ps.Status(), map[string]string{}
	for _, p := range peers {
		names[p.Addr] = ps.Name(p.Store)
	}
	for _, p := range peers {
		var through []string
		for _, addr := range ps.relays(p.Addr) {
			through = append(through, cmp.Or(names[addr], addr))
		}
		if len(through) > 0 && !p.Suspect {
			relayed = append(relayed, names[p.Addr]+" through "+strings.Join(through, " and "))
		}
	}
	return relayed
}

// Set replaces the directory with the given stores, and passes the addresses of the other nodes to the transport.
func (ps *Peers) Set(all []control.StoreRecord) {
	stores, addrs := map[string]control.StoreRecord{}, map[string]string{}
	for _, s := range all {
		if s.UUID != ps.self && s.State != control.StoreGone && s.Addr != "" {
			stores[s.UUID], addrs[s.UUID] = s, s.Addr
		}
		if s.State == control.StoreGone {
			ps.lineage.Retire(s.UUID)
		}
	}
	ps.mu.Lock()
	ps.stores, ps.all = stores, slices.Clone(all)
	ps.mu.Unlock()
	ps.transport.SetPeers(addrs)
}

// Addr returns the address of the peer that has the given store.
func (ps *Peers) Addr(store string) (addr string, ok bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	s, ok := ps.stores[store]
	return s.Addr, ok
}

// Level returns the level with which a peer's store has registered, or 0 if that is not known.
func (ps *Peers) Level(store string) uint32 { return ps.record(store).Level }

func (ps *Peers) record(store string) control.StoreRecord {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.stores[store]
}

// IsOld reports whether a store last registered with a release before 0.5.0. It is false for the records of LoadStores, which do not say.
func IsOld(s control.StoreRecord) bool { return s.NodeID != 0 && s.Level < bound.BaseLevel }

// OldNodeError tells the operator what to do about a running node from before version 0.5.0.
func OldNodeError(name string) error {
	return fmt.Errorf("node %s runs a version before 0.5.0, from which there is no rolling upgrade; "+
		"stop all nodes, and then start them with the new binary", name)
}

// KnowsAll reports whether every address is that of a store of this cluster, present or past.
func (ps *Peers) KnowsAll(addrs []string) bool {
	records := ps.Records()
	return !slices.ContainsFunc(addrs, func(addr string) bool {
		return !slices.ContainsFunc(records, func(s control.StoreRecord) bool { return s.Addr == addr })
	})
}

// Describe returns the identity of a peer, for use as its status when it does not respond.
func (ps *Peers) Describe(store string) *clusterv1.NodeStatus {
	s := ps.record(store)
	return &clusterv1.NodeStatus{Id: s.NodeID, Name: s.Name, Store: store, Address: s.Addr}
}

// Name returns the name of a store's node, or the store's UUID if the store is unknown.
func (ps *Peers) Name(store string) string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, s := range ps.all {
		if s.UUID == store {
			return s.Name
		}
	}
	return store
}

// Records returns the last known list of all stores, including removed ones. The caller must not modify the slice.
func (ps *Peers) Records() []control.StoreRecord {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.all
}

// Others returns the stores of the other nodes, in no particular order.
func (ps *Peers) Others() (stores []string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for store := range ps.stores {
		stores = append(stores, store)
	}
	return stores
}

// Hears reports whether a new heartbeat from a store's node arrives within probeTimeout. Unlike Status, it does not mistake a
// node that was just killed for a live one.
func (ps *Peers) Hears(ctx context.Context, store string) bool {
	began := time.Now()
	for loop.Sleep(ctx, probeEvery) == nil && time.Since(began) < probeTimeout {
		for _, p := range ps.transport.Peers() {
			if p.Store == store && p.LastHeard.After(began.Add(probeEvery)) {
				return true
			}
		}
	}
	return false
}

// ClockOffsets returns how far each peer's clock is ahead of this node's. It omits peers that are suspected, have sent no
// recent heartbeat, or do not trust their own clock. Standbys are omitted too, so that they cannot outvote the home.
func (ps *Peers) ClockOffsets() (offsets []time.Duration) {
	for _, p := range ps.HomeStatus() {
		if !p.Suspect && p.SilentFor < peerClockMaxAge && p.Clock.Known && p.Clock.OK {
			offsets = append(offsets, p.Clock.ClockOffset)
		}
	}
	return offsets
}
