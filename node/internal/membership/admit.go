package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// Join handles another node's request to join the cluster. The response admits the node, asks it to retry (Busy), or refuses it
// with a reason. A node that has the name or address of a live node is refused, so that starting a second process cannot evict a
// healthy one.
func (m *Member) Join(ctx context.Context, req *clusterv1.JoinRequest) (*clusterv1.JoinResponse, error) {
	busy := func(reason string) (*clusterv1.JoinResponse, error) {
		return &clusterv1.JoinResponse{Busy: true, Reason: reason}, nil
	}
	if !m.registered.Load() {
		return busy("the contacted node is still starting")
	}
	if err := m.guard.refuseOldCaller(ctx, req.GetStoreUuid(), req.GetAddress()); err != nil {
		return &clusterv1.JoinResponse{Reason: err.Error()}, nil
	}
	switch err := m.checkHolding(ctx, control.Holding{Origin: req.GetShardOrigin(), Node: req.GetName(), Store: req.GetStoreUuid()}); {
	case errors.Is(err, control.ErrNotAwaited):
		return &clusterv1.JoinResponse{Reason: err.Error()}, nil
	case err != nil:
		return busy(err.Error())
	}
	stores, err := m.plane.Stores(ctx)
	if err != nil {
		return busy(err.Error())
	}
	// A store that has not registered has no known region. If that turns out to be the home, it fills a vacancy afterwards.
	var locality control.Locality
	i := slices.IndexFunc(stores, func(s control.StoreRecord) bool { return s.UUID == req.GetStoreUuid() })
	registered := i >= 0
	if registered {
		locality = stores[i].Locality
	}
	var liveMembers []string
	for _, s := range stores {
		if s.UUID == req.GetStoreUuid() && s.State == control.StoreGone {
			return &clusterv1.JoinResponse{Reason: "its store was declared gone; start it with an empty data directory"}, nil
		}
		if s.Live && s.UUID != req.GetStoreUuid() {
			liveMembers = append(liveMembers, control.MemberName(s.Name, s.UUID))
		}
		if s.UUID == req.GetStoreUuid() || s.State == control.StoreGone || s.Name != req.GetName() && s.Addr != req.GetAddress() {
			continue
		}
		reachable := m.peers.Hears(ctx, s.UUID) || m.deps.HeardByOthers(ctx, s.UUID)
		switch {
		case s.UUID == m.dir.Ident().StoreUUID:
			return &clusterv1.JoinResponse{Reason: fmt.Sprintf("%s at %s is the contacted node, which is running", s.Name, s.Addr)}, nil
		case s.Live && reachable && registered && s.Name != req.GetName():
			return busy(fmt.Sprintf("%s has not yet recorded its move away from %s", s.Name, s.Addr))
		case s.Live && reachable:
			return &clusterv1.JoinResponse{Reason: fmt.Sprintf("%s at %s is running, and two nodes cannot share a name or address; "+
				"stop that process first, or give this one another --name and address", s.Name, s.Addr)}, nil
		case s.Live || reachable:
			return busy(fmt.Sprintf("%s at %s was alive a moment ago", s.Name, s.Addr))
		}
	}
	etcd := m.etcd.Load()
	if etcd == nil {
		return m.forwardJoin(ctx, req)
	}
	regions, err := control.GetRegions(ctx, m.etcdPlane)
	if err != nil {
		return busy(err.Error())
	}
	joined, err := etcd.Admit(ctx, control.Joiner{
		Name: req.GetName(), StoreUUID: req.GetStoreUuid(), PeerURL: peerURL(req.GetAddress()), Living: liveMembers,
		Successor: registered && regions.NextVoter(stores, etcd.LocalMembers()) == req.GetStoreUuid(), ClientOnly: !regions.IsHome(locality),
	})
	switch {
	case errors.Is(err, control.ErrBusy), errors.Is(err, control.ErrUnavailable):
		return busy(err.Error())
	case err != nil:
		return &clusterv1.JoinResponse{Reason: err.Error()}, nil
	}
	res := &clusterv1.JoinResponse{ClusterId: joined.ClusterID, InitialCluster: joined.InitialCluster}
	for _, one := range joined.Members {
		res.Members = append(res.Members, &clusterv1.Member{PeerUrl: one.PeerURL})
	}
	return res, nil
}

// forwardJoin forwards a join request to a node that runs an etcd member, because this node has none. A request is forwarded at
// most once.
func (m *Member) forwardJoin(ctx context.Context, req *clusterv1.JoinRequest) (*clusterv1.JoinResponse, error) {
	members, err := m.remote.Load().Members(ctx)
	if err == nil && req.GetPassedOn() {
		err = errors.New("the contacted node is not a member of the control plane")
	}
	if err != nil {
		return &clusterv1.JoinResponse{Busy: true, Reason: err.Error()}, nil
	}
	req.PassedOn = true
	for _, p := range peersOf(members) {
		res, askErr := m.peers.Ask().Join(ctx, p.Addr, req)
		if askErr == nil {
			return res, nil
		}
		err = errors.Join(err, askErr)
	}
	return nil, err
}
