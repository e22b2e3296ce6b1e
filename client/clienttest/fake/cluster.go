package fake

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The fake cluster has three nodes: n1, which serves the calls, n2, and n3, which is dead. Each has fakeReplicas replicas, and
// a long-running operation takes one call per replica.

const fakeReplicas = 2

// fakeNode records the changes that operator calls have made to a node.
type fakeNode struct {
	state    carillonv1.StoreState
	replicas uint32
}

// change performs one step of moving a node to the state to. It fails if refuse returns a reason.
func (s clusterService) change(
	name string, to carillonv1.StoreState, refuse func() string,
) (*carillonv1.NodeChange, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name != "n1" && name != "n2" && name != "n3" {
		return nil, connect.Errorf(connect.CodeNotFound, "there is no node or store %q", name)
	}
	if reason := refuse(); reason != "" {
		return nil, connect.Errorf(connect.CodeFailedPrecondition, "%s", reason)
	}
	node := s.nodes[name]
	if node == nil {
		node = &fakeNode{replicas: fakeReplicas}
		s.nodes[name] = node
	}
	switch {
	case to == carillonv1.StoreState_STORE_STATE_UP:
		node.replicas = fakeReplicas
	case node.state == to && node.replicas > 0:
		node.replicas--
	}
	node.state = to
	res := &carillonv1.NodeChange{
		Node: name, StoreId: "store-" + name, State: to, Replicas: node.replicas, ShardsLed: node.replicas / fakeReplicas,
		Done: node.replicas == 0 || to == carillonv1.StoreState_STORE_STATE_UP,
	}
	if !res.Done {
		res.Message = fmt.Sprintf("%d replicas are on their way to other nodes", node.replicas)
	}
	return res, nil
}

// never is a refuse function for change that allows every call.
func never() string { return "" }

func (s clusterService) DrainNode(
	_ context.Context, req *carillonv1.DrainNodeRequest,
) (*carillonv1.DrainNodeResponse, error) {
	change, err := s.change(req.GetNode(), carillonv1.StoreState_STORE_STATE_DRAINING, never)
	if err != nil {
		return nil, err
	}
	return &carillonv1.DrainNodeResponse{Change: change}, nil
}

func (s clusterService) UndrainNode(
	_ context.Context, req *carillonv1.UndrainNodeRequest,
) (*carillonv1.UndrainNodeResponse, error) {
	change, err := s.change(req.GetNode(), carillonv1.StoreState_STORE_STATE_UP, never)
	if err != nil {
		return nil, err
	}
	return &carillonv1.UndrainNodeResponse{Change: change}, nil
}

func (s clusterService) RemoveNode(
	_ context.Context, req *carillonv1.RemoveNodeRequest,
) (*carillonv1.RemoveNodeResponse, error) {
	change, err := s.change(req.GetNode(), carillonv1.StoreState_STORE_STATE_GONE, s.livesUndrained(req.GetNode()))
	if err != nil {
		return nil, err
	}
	return &carillonv1.RemoveNodeResponse{Change: change}, nil
}

func (s clusterService) ReplaceStore(
	_ context.Context, req *carillonv1.ReplaceStoreRequest,
) (*carillonv1.ReplaceStoreResponse, error) {
	change, err := s.change(req.GetNode(), carillonv1.StoreState_STORE_STATE_GONE, s.livesUndrained(req.GetNode()))
	if err != nil {
		return nil, err
	}
	return &carillonv1.ReplaceStoreResponse{Change: change}, nil
}

// livesUndrained returns a refuse function for change that rejects a live node that still has replicas.
func (s clusterService) livesUndrained(name string) func() string {
	return func() string {
		if node := s.nodes[name]; name == "n3" || node != nil && node.replicas == 0 {
			return ""
		}
		return name + " is still running: drain it first"
	}
}

// TransferLeader knows only shard 1, which is led by n1 and has another replica on n2.
func (s clusterService) TransferLeader(
	_ context.Context, req *carillonv1.TransferLeaderRequest,
) (*carillonv1.TransferLeaderResponse, error) {
	res := &carillonv1.TransferLeaderResponse{}
	shards := req.GetShards()
	if len(shards) == 0 {
		shards = []uint32{1}
	}
	for _, shard := range shards {
		t := &carillonv1.LeaderTransfer{Shard: shard, From: "n1", To: req.GetTo(), Done: true}
		if t.To == "" {
			t.To = "n2"
		}
		if t.To == "n3" {
			t.Done, t.Reason = false, "there is no replica with a vote on that node"
		}
		res.Transfers = append(res.Transfers, t)
	}
	return res, nil
}

// hotSpots returns the n tenants and fairness keys with the most starts, or nil if there are none. All starts are reported as
// having happened in the last minute.
func (s clusterService) hotSpots(n int) *carillonv1.HotSpots {
	if n == 0 {
		return nil
	}
	type party struct{ tenant, queue, key string }
	hot, tenants, keys := &carillonv1.HotSpots{}, map[party]*carillonv1.HotSpot{}, map[party]*carillonv1.HotSpot{}
	count := func(in map[party]*carillonv1.HotSpot, p party, e *execution) {
		if in[p] == nil {
			in[p] = &carillonv1.HotSpot{Tenant: p.tenant, Queue: p.queue, FairnessKey: p.key}
		}
		in[p].Started += e.GetAttemptsTotal()
		if (e.GetState() == waiting || e.GetState() == ready) && !e.dueAt.After(time.Now()) {
			in[p].Ready++
		}
	}
	for _, e := range s.executions {
		hot.Started += e.GetAttemptsTotal()
		count(tenants, party{tenant: e.GetTenant()}, e)
		if key := e.job.GetFairnessKey(); key != "" {
			count(keys, party{e.GetTenant(), e.GetQueue(), key}, e)
		}
	}
	hot.Tenants, hot.FairnessKeys = hottest(tenants, n), hottest(keys, n)
	return hot
}

func hottest[K comparable](of map[K]*carillonv1.HotSpot, n int) []*carillonv1.HotSpot {
	list := slices.SortedFunc(maps.Values(of), func(a, b *carillonv1.HotSpot) int {
		return cmp.Or(cmp.Compare(b.GetStarted(), a.GetStarted()), cmp.Compare(b.GetReady(), a.GetReady()),
			cmp.Compare(a.GetTenant()+a.GetFairnessKey(), b.GetTenant()+b.GetFairnessKey()))
	})
	return list[:min(n, len(list))]
}
