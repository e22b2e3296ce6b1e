package node

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/carillon-scheduler/carillon/node/internal/membership"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// peerAPI implements route.Member. Peers call it from the moment the port is bound, so it responds with what it can until the
// services run.
type peerAPI struct {
	disk   *membership.DiskGuard
	member *membership.Member
	self   func() *clusterv1.NodeStatus
	live   *atomic.Pointer[services]
}

func (a *peerAPI) Probe(ctx context.Context, req *clusterv1.ProbeRequest) (*clusterv1.ProbeResponse, error) {
	return a.disk.Probe(ctx, req)
}

func (a *peerAPI) Join(ctx context.Context, req *clusterv1.JoinRequest) (*clusterv1.JoinResponse, error) {
	return a.member.Join(ctx, req)
}

func (a *peerAPI) NodeStatus(ctx context.Context, req *clusterv1.NodeStatusRequest) (*clusterv1.NodeStatusResponse, error) {
	if s := a.live.Load(); s != nil {
		return s.status.NodeStatus(ctx, req)
	}
	return &clusterv1.NodeStatusResponse{Node: a.self()}, nil
}

func (a *peerAPI) Verification(ctx context.Context, req *clusterv1.VerificationRequest) (*clusterv1.VerificationResponse, error) {
	if s := a.live.Load(); s != nil {
		return s.verifier.Verification(ctx, req)
	}
	return &clusterv1.VerificationResponse{State: clusterv1.VerificationState_VERIFICATION_STATE_PENDING}, nil
}

func (a *peerAPI) Transfer(ctx context.Context, req *clusterv1.TransferRequest) (*clusterv1.TransferResponse, error) {
	if s := a.live.Load(); s != nil {
		return s.transfers.Transfer(ctx, req)
	}
	return &clusterv1.TransferResponse{Reasons: slices.Repeat([]string{"the node is starting"}, len(req.GetHandovers()))}, nil
}

// alive waits for an iteration of the replica loop. A starting node leads nothing, so it counts as alive.
func (a *peerAPI) alive(ctx context.Context) error {
	if s := a.live.Load(); s != nil {
		return s.local.Host.Alive(ctx)
	}
	return nil
}

func (a *peerAPI) heardByOthers(ctx context.Context, store string) bool {
	s := a.live.Load()
	return s != nil && s.status.HeardByOthers(ctx, store)
}
