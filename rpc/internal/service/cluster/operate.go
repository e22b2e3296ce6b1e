package cluster

import (
	"context"
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

var storeStates = map[backend.StoreState]carillonv1.StoreState{
	backend.StateUnknown: carillonv1.StoreState_STORE_STATE_UNSPECIFIED, backend.StateUp: carillonv1.StoreState_STORE_STATE_UP,
	backend.StateDraining: carillonv1.StoreState_STORE_STATE_DRAINING, backend.StateGone: carillonv1.StoreState_STORE_STATE_GONE,
}

func (s *Service) TransferLeader(
	ctx context.Context, req *carillonv1.TransferLeaderRequest,
) (*carillonv1.TransferLeaderResponse, error) {
	var v validate.Violations
	v.OptionalName("from", req.GetFrom())
	v.OptionalName("to", req.GetTo())
	switch {
	case len(req.GetShards()) > limits.MaxTransfers:
		v.Add("shards", "has %d; at most %d are allowed", len(req.GetShards()), limits.MaxTransfers)
	case len(req.GetShards()) == 0 && req.GetFrom() == "":
		v.Add("shards", "is required unless from is set")
	case req.GetFrom() != "" && req.GetFrom() == req.GetTo():
		v.Add("to", "is the same node as from")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	shards := slices.Compact(slices.Sorted(slices.Values(req.GetShards())))
	moved, err := s.Operator.TransferLeaders(ctx, backend.TransferRequest{Shards: shards, From: req.GetFrom(), To: req.GetTo()})
	if err != nil {
		return nil, err
	}
	res := &carillonv1.TransferLeaderResponse{}
	for _, t := range moved {
		res.Transfers = append(res.Transfers, &carillonv1.LeaderTransfer{
			Shard: t.Shard, From: t.From, To: t.To, Done: t.Reason == "", Reason: t.Reason,
		})
	}
	return res, nil
}

func (s *Service) DrainNode(ctx context.Context, req *carillonv1.DrainNodeRequest) (*carillonv1.DrainNodeResponse, error) {
	change, err := changeNode(ctx, req.GetNode(), s.Operator.Drain)
	if err != nil {
		return nil, err
	}
	return &carillonv1.DrainNodeResponse{Change: change}, nil
}

func (s *Service) UndrainNode(ctx context.Context, req *carillonv1.UndrainNodeRequest) (*carillonv1.UndrainNodeResponse, error) {
	change, err := changeNode(ctx, req.GetNode(), s.Operator.Undrain)
	if err != nil {
		return nil, err
	}
	return &carillonv1.UndrainNodeResponse{Change: change}, nil
}

func (s *Service) RemoveNode(ctx context.Context, req *carillonv1.RemoveNodeRequest) (*carillonv1.RemoveNodeResponse, error) {
	change, err := changeNode(ctx, req.GetNode(), s.Operator.RemoveNode)
	if err != nil {
		return nil, err
	}
	return &carillonv1.RemoveNodeResponse{Change: change}, nil
}

func (s *Service) ReplaceStore(ctx context.Context, req *carillonv1.ReplaceStoreRequest) (*carillonv1.ReplaceStoreResponse, error) {
	change, err := changeNode(ctx, req.GetNode(), s.Operator.ReplaceStore)
	if err != nil {
		return nil, err
	}
	return &carillonv1.ReplaceStoreResponse{Change: change}, nil
}

func changeNode(
	ctx context.Context, node string, change func(context.Context, string) (backend.NodeChange, error),
) (*carillonv1.NodeChange, error) {
	var v validate.Violations
	v.Name("node", node)
	if err := v.Err(); err != nil {
		return nil, err
	}
	c, err := change(ctx, node)
	if err != nil {
		return nil, err
	}
	return &carillonv1.NodeChange{
		Node: c.Node, StoreId: c.Store, State: storeStates[c.State], Done: c.Done, ShardsLed: uint32(c.Led),
		Replicas: uint32(c.Replicas), Staying: uint32(c.Staying), Message: c.Message,
	}, nil
}
