package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// Transfers moves the leadership of shards between nodes, for operators and for the controller's balancing. It has no state of its
// own and is safe for concurrent use.
type Transfers struct {
	Local     *hosted.Shards
	Placement *Placement
	Router    *route.Router
	Logger    *slog.Logger
	Watchdog  *Watchdog
}

const (
	// handoverCheck is how often the progress of a transfer is checked. The transfer is requested again after every
	// handoverRetryChecks checks, because raft abandons an attempt after an election timeout.
	handoverCheck       = 20 * time.Millisecond
	handoverRetryChecks = 60
)

// Transfer implements the call with which a peer asks this node to transfer leaderships. It returns when ctx ends at the
// latest.
func (tr *Transfers) Transfer(ctx context.Context, req *clusterv1.TransferRequest) (*clusterv1.TransferResponse, error) {
	return &clusterv1.TransferResponse{Reasons: tr.transferLocal(ctx, req.GetHandovers())}, nil
}

// transferLocal transfers leaderships of this node in parallel, and waits until they have moved or ctx ends. For each one, in
// order, it returns the reason why it has not moved, or "" if it has.
func (tr *Transfers) transferLocal(ctx context.Context, handovers []*clusterv1.Handover) []string {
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
			if check%handoverRetryChecks == 0 {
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

// handover returns the state of one transfer. to is the target replica, or 0 if there is nothing more to do. reason explains
// why the leadership is not at the target, and is empty if it is.
func (tr *Transfers) handover(h *clusterv1.Handover) (to uint64, reason string) {
	s, ok := tr.Local.Host.StatusOf(h.GetShard())
	switch {
	case !ok:
		return 0, "the node that was called has no replica of the shard"
	case s.LeaderStore == h.GetToStore():
		return 0, ""
	case !s.Leader && s.LeaderStore != "":
		return 0, "another node has become the leader"
	}
	to = tr.voterOn(s, h.GetToStore())
	switch {
	case to == 0:
		return 0, "there is no replica with a vote on that node"
	case !s.Leader:
		return to, "the shard currently has no leader"
	case !s.Established:
		return to, "its leader is not established yet"
	}
	return to, "the target replica has not caught up or does not respond"
}

// voterOn returns the ID of a group's voter on a store, or 0 if there is none.
func (tr *Transfers) voterOn(s replica.Status, store string) uint64 {
	stores := tr.Placement.ReplicaStores(s)
	for _, id := range s.Conf.Voters {
		if stores[id] == store {
			return id
		}
	}
	return 0
}

// Move asks the node of the store from, which may be this one, to transfer leaderships. For each one, in order, it returns the
// reason why it has not moved, or "" if it has.
func (tr *Transfers) Move(ctx context.Context, from string, handovers []*clusterv1.Handover) []string {
	if from == tr.Local.Store {
		return tr.transferLocal(ctx, handovers)
	}
	reasons, err := tr.Router.Transfer(ctx, from, handovers)
	if err != nil {
		return slices.Repeat([]string{fmt.Sprintf("cannot reach the leader's node: %v", err)}, len(handovers))
	}
	return reasons
}

// moveTimeout limits the duration of one transfer in MoveForBalance.
const moveTimeout = 2 * time.Second

// MoveForBalance transfers a leadership to balance the load. It refuses a target that has become unfit since the plan was made.
func (tr *Transfers) MoveForBalance(ctx context.Context, t placement.Transfer) error {
	if err := tr.Watchdog.CheckMayLead(t.To); err != nil {
		return fmt.Errorf("hand over shard %d: %w", t.Shard, err)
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
