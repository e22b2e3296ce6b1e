package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// Transfers moves the leadership of shards between nodes.
type Transfers struct {
	Local     *hosted.Shards
	Peers     *Peers
	Placement *Placement
	Router    *route.Router
	Logger    *slog.Logger
}

// yieldEvery is how often a node whose clock is not trusted checks whether it still leads a shard.
const yieldEvery = 500 * time.Millisecond

const (
	// handoverCheck is how often a node that hands leaderships over looks whether they have gone, handoverAgain after how many
	// looks it tries again: raft gives an attempt up after an election timeout.
	handoverCheck = 20 * time.Millisecond
	handoverAgain = 60
)

// Transfer hands over leaderships of this node: see clusterv1. It ends with ctx at the latest.
func (tr *Transfers) Transfer(ctx context.Context, req *clusterv1.TransferRequest) (*clusterv1.TransferResponse, error) {
	return &clusterv1.TransferResponse{Reasons: tr.handOverLeads(ctx, req.GetHandovers())}, nil
}

// handOverLeads hands over leaderships of this node, all at once, and waits until they have gone or ctx ends. It returns in
// order why each has not gone; empty: it has.
func (tr *Transfers) handOverLeads(ctx context.Context, handovers []*clusterv1.Handover) []string {
	reasons := make([]string, len(handovers))
	tick := time.NewTicker(handoverCheck)
	defer tick.Stop()
	for check := 0; ; check++ {
		waiting := false
		for i, h := range handovers {
			to, reason := tr.handover(h)
			if reasons[i] = reason; to == 0 {
				continue
			}
			waiting = true
			if check%handoverAgain == 0 {
				tr.Local.Host.TransferLeader(h.GetShard(), to)
			}
		}
		if !waiting {
			return reasons
		}
		select {
		case <-ctx.Done():
			return reasons
		case <-tick.C:
		}
	}
}

// handover says how a leadership stands that is to be handed over: to is the replica that is to get it, 0 if there is nothing
// to be done; reason says why it is not where it should be.
func (tr *Transfers) handover(h *clusterv1.Handover) (to uint64, reason string) {
	s, ok := tr.Local.Host.StatusOf(h.GetShard())
	switch {
	case !ok:
		return 0, "the node called has no replica of it"
	case s.LeaderStore == h.GetToStore():
		return 0, ""
	case !s.Leader && s.LeaderStore != "":
		return 0, "another node leads it by now"
	}
	to = tr.voterOn(s, h.GetToStore())
	switch {
	case to == 0:
		return 0, "there is no replica with a vote on that node"
	case !s.Leader:
		return to, "nobody leads it at the moment"
	case !s.Established:
		return to, "its leader is not established yet"
	}
	return to, "the other replica has not caught up, or does not answer"
}

// voterOn is the id of a group's voter on a store; 0 if there is none.
func (tr *Transfers) voterOn(s replica.Status, store string) uint64 {
	stores := tr.Placement.ReplicaStores(s)
	for _, id := range s.Conf.Voters {
		if stores[id] == store {
			return id
		}
	}
	return 0
}

// Move has the node of a store hand leaderships over, this one or another. The reasons are as of handOverLeads.
func (tr *Transfers) Move(ctx context.Context, from string, handovers []*clusterv1.Handover) []string {
	if from == tr.Local.Store {
		return tr.handOverLeads(ctx, handovers)
	}
	reasons, err := tr.Router.Transfer(ctx, from, handovers)
	if err != nil {
		return slices.Repeat([]string{fmt.Sprintf("its leader's node cannot be asked: %v", err)}, len(handovers))
	}
	return reasons
}

// moveTimeout bounds the hand-over of one leadership for balance.
const moveTimeout = 2 * time.Second

// MoveForBalance has a leadership handed over for balance, unless the one that is to get it would only hold it.
func (tr *Transfers) MoveForBalance(ctx context.Context, t control.Transfer) error {
	for _, p := range tr.Peers.Status() {
		if p.Store == t.To && (p.Suspect || p.Clock.Known && !p.Clock.OK) {
			return fmt.Errorf("hand over shard %d: store %s is suspect or its clock is held", t.Shard, t.To)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	reason := tr.Move(ctx, t.From, []*clusterv1.Handover{{Shard: t.Shard, ToStore: t.To}})[0]
	if reason != "" {
		return fmt.Errorf("hand over shard %d to store %s: %s", t.Shard, t.To, reason)
	}
	tr.Logger.Info("leadership handed over for balance", "shard", t.Shard, "from", t.From, "to", t.To)
	return nil
}

// YieldWhileClockIsUntrusted gives the leaderships of this node to others while its clock is held: they fire on time, it would not.
func (tr *Transfers) YieldWhileClockIsUntrusted(ctx context.Context) error {
	for loop.NextTick(ctx, yieldEvery) {
		if tr.Local.Clock.MayFire() {
			continue
		}
		healthy := map[string]bool{}
		for _, p := range tr.Peers.Status() {
			healthy[p.Store] = !p.Suspect && p.SilentFor < peerClockFresh && p.Clock.OK
		}
		for _, s := range tr.Local.Host.Status() {
			if !s.Leader {
				continue
			}
			for _, r := range tr.Placement.Voters(s) {
				if healthy[r.Store] {
					tr.Logger.Info("leadership is handed over while the clock is held", "shard", s.Shard, "to", r.Store)
					tr.Local.Host.TransferLeader(s.Shard, r.RID)
					break
				}
			}
		}
	}
	return nil
}
