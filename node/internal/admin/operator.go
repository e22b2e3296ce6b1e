// Package admin implements the operator's calls: cluster status, leadership transfers, draining and removing nodes, verifying replicas,
// setting regions, and the clock.
//
// Package node creates Status, Operator, Verifier and Checker, and sets their exported fields before any goroutine uses them. They
// are then safe for concurrent use by the API handlers, peer requests and the metrics collector.
package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Operator implements backend.Operator: it transfers leaderships, and drains, removes and replaces nodes. It records the desired state
// of a store in the control plane, and the controller then moves the replicas. Each call does what it can immediately and reports
// the progress, so a client repeats it until it is done.
type Operator struct {
	Local     *hosted.Shards
	Plane     control.Plane
	Members   func() control.Membership
	Peers     *cluster.Peers
	Leaders   *cluster.Leaders
	Placement *cluster.Placement
	Transfers *cluster.Transfers
	// RemoveMember removes the control plane member of a store, which may be this node's.
	RemoveMember func(ctx context.Context, store string) error
	// Clustered is false for a single node, which rejects these calls.
	Clustered bool
	Logger    *slog.Logger
}

// transferWait is how long a call waits for leadership transfers. The client repeats the call for those that are unfinished.
const transferWait = 1500 * time.Millisecond

// operation holds the view of the cluster that one call decides on. It is read from the control plane for each call, never cached.
type operation struct {
	*Operator
	view control.View
	// stores holds the store records by UUID.
	stores map[string]control.StoreRecord
	// leads is how many shards each store leads.
	leads map[string]int
}

// operate begins an operation by reading the current placement from the control plane.
func (op *Operator) operate(ctx context.Context) (*operation, error) {
	if !op.Clustered {
		return nil, gateway.Refuse(result.FailedPrecondition, "", "this node is the whole cluster, so there is no other node to move replicas or leaderships to")
	}
	view, err := op.Plane.Placement(ctx)
	if err != nil {
		return nil, controlError(err)
	}
	o := &operation{Operator: op, view: view, stores: map[string]control.StoreRecord{}, leads: map[string]int{}}
	for _, s := range view.Stores {
		o.stores[s.UUID] = s.StoreRecord
	}
	for _, s := range view.Wanted {
		// The control plane learns of a new leader slightly later than the shard's followers do.
		if leader := op.Leaders.Of(s.ID); leader != "" {
			view.Leaders[s.ID] = leader
		}
		o.leads[view.Leaders[s.ID]]++
	}
	return o, nil
}

// controlError maps an error of the control plane to an API error.
func controlError(err error) error {
	if errors.Is(err, control.ErrUnavailable) || errors.Is(err, control.ErrBusy) {
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second}
	}
	if errors.Is(err, control.ErrStoreGone) {
		return gateway.Refuse(result.FailedPrecondition, "node", "the node's store has been declared gone: start the node with an empty data directory")
	}
	return err
}

// find looks up a store by UUID or node name. If the node has had several stores, it returns the latest, preferring one that is
// not gone. field names the request field for the error.
func (o *operation) find(field, name string) (control.StoreRecord, error) {
	var found control.StoreRecord
	for _, s := range o.view.Stores { // a node's newer store comes after its older one
		if s.UUID == name {
			return s.StoreRecord, nil
		}
		if s.Name == name && (found.UUID == "" || s.State != control.StoreGone || found.State == control.StoreGone) {
			found = s.StoreRecord
		}
	}
	if found.UUID == "" {
		return found, gateway.Refuse(result.NotFound, field, "there is no node or store %q", name)
	}
	return found, nil
}

func (o *operation) name(store string) string { return cmp.Or(o.stores[store].Name, store) }

// isAvailable reports whether a store can receive replicas and leaderships.
func (o *operation) isAvailable(store string) bool {
	s := o.stores[store]
	return s.Live && s.State == control.StoreUp
}

// votes reports whether a store is a voter of a shard now, and remains one in the desired placement.
func (o *operation) votes(shard control.Shard, store string) bool {
	on := func(r control.Replica) bool { return r.Store == store }
	return slices.ContainsFunc(o.view.Actual[shard.ID].Voters, on) && slices.ContainsFunc(shard.Replicas, on)
}

// successor returns the available voter of a shard, other than except, that leads the fewest shards. It returns "" if there is
// none.
func (o *operation) successor(shard control.Shard, except string) string {
	best := ""
	for _, r := range shard.Replicas {
		if r.Store != except && o.isAvailable(r.Store) && o.votes(shard, r.Store) && (best == "" || o.leads[r.Store] < o.leads[best]) {
			best = r.Store
		}
	}
	return best
}

// TransferLeaders moves the leadership of the requested shards, or of all shards that req.From leads, and returns the outcome for
// each.
func (op *Operator) TransferLeaders(ctx context.Context, req backend.TransferRequest) ([]backend.LeaderTransfer, error) {
	o, err := op.operate(ctx)
	if err != nil {
		return nil, err
	}
	var from, to control.StoreRecord
	if req.From != "" {
		if from, err = o.find("from", req.From); err != nil {
			return nil, err
		}
	}
	if req.To != "" {
		if to, err = o.find("to", req.To); err != nil {
			return nil, err
		}
		if !o.isAvailable(to.UUID) {
			return nil, gateway.Refuse(result.FailedPrecondition, "to", "node %s is %s and cannot become a leader", to.Name, describeState(to))
		}
	}
	shards, err := o.shards(req.Shards, from.UUID)
	if err != nil {
		return nil, err
	}
	moves := make([]move, len(shards))
	for i, s := range shards {
		moves[i] = o.plan(s, from.UUID, to.UUID)
	}
	o.execute(ctx, moves)
	transfers := make([]backend.LeaderTransfer, len(moves))
	for i, m := range moves {
		transfers[i] = backend.LeaderTransfer{Shard: m.shard, From: o.name(m.from), To: o.name(m.to), Reason: m.reason}
	}
	return transfers, nil
}

// describeState returns a store's state as one word for an error message.
func describeState(s control.StoreRecord) string {
	if s.State == control.StoreUp && !s.Live {
		return "unreachable"
	}
	return string(s.State)
}

// shards returns the shards with the given ids or, if ids is empty, those that the store ledBy leads.
func (o *operation) shards(ids []uint32, ledBy string) (shards []control.Shard, err error) {
	for _, s := range o.view.Wanted {
		if slices.Contains(ids, s.ID) || len(ids) == 0 && o.view.Leaders[s.ID] == ledBy {
			shards = append(shards, s)
		}
	}
	for _, id := range ids {
		if !slices.ContainsFunc(shards, func(s control.Shard) bool { return s.ID == id }) {
			return nil, gateway.Refuse(result.NotFound, "shards", "there is no shard %d", id)
		}
	}
	return shards, nil
}

// move is the transfer of one shard's leadership between stores. reason explains why it failed or cannot be attempted, and is
// empty otherwise.
type move struct {
	shard    uint32
	from, to string
	reason   string
}

// plan chooses the new leader of a shard; from and to are optional. It updates o.leads, so that successive moves are spread over
// the stores. A move with a reason must not be executed.
func (o *operation) plan(shard control.Shard, from, to string) move {
	m := move{shard: shard.ID, from: o.view.Leaders[shard.ID], to: to}
	if to == "" {
		m.to = o.successor(shard, m.from)
	}
	switch {
	case m.from == "":
		m.reason = "the shard currently has no leader"
	case m.to == m.from:
	case from != "" && m.from != from && to == "":
		m.to = m.from // the leadership has already left that node, as requested
	case from != "" && m.from != from:
		m.reason = fmt.Sprintf("%s leads it, not %s", o.name(m.from), o.name(from))
	case m.to == "":
		m.reason = "no other voter of the shard is available to lead it"
	case !o.votes(shard, m.to):
		m.reason = fmt.Sprintf("%s has no voting replica of the shard", o.name(m.to))
	default:
		o.leads[m.from]--
		o.leads[m.to]++
	}
	return m
}

// execute asks all current leaders concurrently to hand over, waits up to transferWait, and records failures in moves.
func (o *operation) execute(ctx context.Context, moves []move) {
	ctx, cancel := context.WithTimeout(ctx, transferWait)
	defer cancel()
	byLeader := map[string][]int{}
	for i, m := range moves {
		if m.reason == "" && m.from != m.to {
			byLeader[m.from] = append(byLeader[m.from], i)
		}
	}
	leaders := slices.Collect(maps.Keys(byLeader))
	reasons := shard.All(ctx, leaders, func(ctx context.Context, leader string) []string {
		var handovers []*clusterv1.Handover
		for _, i := range byLeader[leader] {
			handovers = append(handovers, &clusterv1.Handover{Shard: moves[i].shard, ToStore: moves[i].to})
		}
		return o.Transfers.Move(ctx, leader, handovers)
	})
	for i, leader := range leaders {
		for k, reason := range reasons[i] {
			moves[byLeader[leader][k]].reason = reason
		}
	}
}
