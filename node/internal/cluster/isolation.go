package cluster

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/peer"
)

const (
	// isolationEvery is how often Isolation checks the peers.
	isolationEvery = 200 * time.Millisecond
	// firstContactTimeout is how long a peer that has never been seen counts as starting. The nodes of a cluster start at slightly
	// different times, and calls to the first one should wait for the others.
	firstContactTimeout = 10 * time.Second
)

// Isolation notices when this node is cut off from the cluster, so that the API can reject calls instead of letting them time out.
type Isolation struct {
	peers   *Peers
	leaders *Leaders
	members func() []control.Member
	joined  func() bool
	logger  *slog.Logger
	period  atomic.Pointer[connectedPeriod]
}

type connectedPeriod struct {
	ctx context.Context
	end context.CancelFunc
}

// NewIsolation returns an Isolation that starts as connected if joined returns true, which means that the node has registered and has
// the current access records. members returns the control plane's members if this node is one.
func NewIsolation(peers *Peers, leaders *Leaders, members func() []control.Member, joined func() bool, logger *slog.Logger) *Isolation {
	i := &Isolation{peers: peers, leaders: leaders, members: members, joined: joined, logger: logger}
	if i.beginPeriod(); !joined() {
		i.period.Load().end()
	}
	return i
}

func (i *Isolation) beginPeriod() {
	ctx, end := context.WithCancel(context.Background())
	i.period.Store(&connectedPeriod{ctx, end})
}

// Connected returns a context that ends when the node becomes isolated. It has ended if the node is isolated now.
func (i *Isolation) Connected() context.Context {
	if i.period.Load().ctx.Err() != nil && !i.isolated() {
		return context.Background() // Run has yet to notice, and a node that reports ready must serve.
	}
	return i.period.Load().ctx
}

// Active reports whether the node is isolated.
func (i *Isolation) Active() bool { return i.Connected().Err() != nil }

// Run watches the peers until ctx ends. It takes two checks in a row to isolate the node, because a restarted peer is briefly suspect.
func (i *Isolation) Run(ctx context.Context) error {
	for before := false; loop.NextTick(ctx, isolationEvery); {
		now, period := i.isolated(), i.period.Load()
		switch connected := period.ctx.Err() == nil; {
		case connected && now && before:
			i.logger.Warn("this node cannot reach a majority of the cluster; rejecting calls")
			period.end()
		case !connected && !now:
			i.logger.Info("this node reaches the cluster again")
			i.beginPeriod()
		}
		before = now
	}
	return nil
}

// isolated ignores the standbys. The home does not need them, and they are of no use to each other.
func (i *Isolation) isolated() bool {
	return !i.joined() || isIsolated(i.peers.HomeStatus(), i.leaders.current, i.members)
}

// isIsolated reports whether a node reaches neither a majority of the nodes nor anything that could serve a call. In a cluster of
// more than three, a minority can still have the quorum of a shard or of the control plane.
func isIsolated(peers []peer.PeerStatus, leaders func() []string, members func() []control.Member) bool {
	var lostStores, lostAddrs []string
	for _, p := range peers {
		isStarting := p.LastHeard.IsZero() && p.SilentFor < firstContactTimeout
		if !isStarting && (p.Suspect || !p.Connected) {
			lostStores, lostAddrs = append(lostStores, p.Store), append(lostAddrs, p.Addr)
		}
	}
	if 2*len(lostStores) <= len(peers) || slices.ContainsFunc(leaders(), func(store string) bool { return !slices.Contains(lostStores, store) }) {
		return false
	}
	voters, lostVoters := 0, 0
	for _, m := range members() {
		if m.Learner {
			continue
		}
		if voters++; slices.Contains(lostAddrs, strings.TrimPrefix(m.PeerURL, "https://")) {
			lostVoters++
		}
	}
	return 2*lostVoters >= voters
}
