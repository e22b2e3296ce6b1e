package route

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/internal/shard"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Relayer forwards calls to a leader on behalf of a node that cannot reach it. Its methods must be safe for concurrent use.
type Relayer interface {
	// Relay sends the poll to req.Store as this node's own, and may modify req. Its errors are Connect errors, ready to
	// return to the caller.
	Relay(ctx context.Context, req *clusterv1.PollRequest) (*clusterv1.PollResponse, error)
	// RelayHeld asks a store for the live leases of a claim.
	RelayHeld(ctx context.Context, store, claimID string) (*clusterv1.HeldResponse, error)
	// Release releases leases that could not be passed back to the caller.
	Release(leases []*storagev1.Execution)
}

var _ Relayer = (*Poller)(nil)

// via returns the store to call in order to reach a leader: the leader itself or, if it is suspected, a reachable store. The
// transport normally routes around a cut link, which ends the suspicion. It cannot while one of the nodes runs an earlier release.
func (p *Poller) via(store string) string {
	if !p.router.Suspects(store) {
		return store
	}
	reachable := slices.DeleteFunc(p.cfg.Stores(), func(other string) bool { return other == store || p.router.Suspects(other) })
	if len(reachable) == 0 {
		return store
	}
	return reachable[int(p.relays.Add(1)%uint64(len(reachable)))]
}

// Relay implements Relayer. It never relays through a further node.
func (p *Poller) Relay(ctx context.Context, req *clusterv1.PollRequest) (*clusterv1.PollResponse, error) {
	peer, err := p.reachable(req.Store)
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	req.From, req.Relay = p.self, false
	res, err := call(ctx, peer, peer.client.Poll, req)
	if err != nil {
		return nil, relayError(err)
	}
	res.More = nil // Hints are not relayed.
	return res, nil
}

// RelayHeld implements Relayer.
func (p *Poller) RelayHeld(ctx context.Context, store, claimID string) (*clusterv1.HeldResponse, error) {
	return p.heldAt(ctx, store, store, claimID)
}

// heldAt queries store for the live leases of a claim, by calling via.
func (p *Poller) heldAt(ctx context.Context, store, via, claimID string) (*clusterv1.HeldResponse, error) {
	peer, err := p.reachable(via)
	if err != nil {
		return nil, err
	}
	return call(ctx, peer, peer.client.Held, &clusterv1.HeldRequest{Store: store, From: p.self, ClaimId: claimID, Relay: via != store})
}

// relayError maps the error of a relayed call to a status code that preserves whether the leader may have granted leases.
func relayError(err error) error {
	var answer *connect.Error
	var unavailable *shard.Unavailable
	switch {
	case errors.As(err, &unavailable) && unavailable.Ambiguous:
		return connect.NewError(connect.CodeUnknown, err)
	case errors.As(err, &answer):
		return connect.NewError(answer.Code(), err)
	}
	return connect.NewError(connect.CodeUnavailable, err)
}

// relay forwards a poll for a node that cannot reach the leader.
func (s *server) relay(ctx context.Context, req *clusterv1.PollRequest) (*connect.Response[clusterv1.PollResponse], error) {
	relayer, err := s.relayerTo(req.Store)
	if err != nil {
		return nil, err
	}
	res, err := relayer.Relay(ctx, req)
	if err != nil {
		return nil, err
	}
	releaseIfUndelivered(ctx, relayer.Release, res.Executions)
	return connect.NewResponse(res), nil
}

// relayHeld forwards a query for the leases of a claim.
func (s *server) relayHeld(ctx context.Context, req *clusterv1.HeldRequest) (*connect.Response[clusterv1.HeldResponse], error) {
	relayer, err := s.relayerTo(req.Store)
	if err != nil {
		return nil, err
	}
	res, err := relayer.RelayHeld(ctx, req.Store, req.ClaimId)
	if err != nil {
		return nil, relayError(err)
	}
	return connect.NewResponse(res), nil
}

// relayer returns the node's Relayer, or nil if it has none yet.
func (s *server) relayer() Relayer {
	if s.cfg.Relayer == nil {
		return nil
	}
	return s.cfg.Relayer()
}

func (s *server) relayerTo(store string) (Relayer, error) {
	relayer := s.relayer()
	switch {
	case store == s.cfg.Self:
		return nil, connect.NewError(connect.CodeInvalidArgument, errors.New("a relayed call must name another store"))
	case relayer == nil:
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("the node is starting"))
	}
	return relayer, nil
}
