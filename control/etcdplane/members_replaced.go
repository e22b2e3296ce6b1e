package etcdplane

import (
	"context"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
)

// A switchover replaces every member. A node that was stopped or cut off meanwhile knows only former members, which no longer speak
// etcd's protocol, so it has to ask the cluster's other nodes.

// HandOver makes another voter etcd's leader. Errors: ErrUnavailable.
func (s *Server) HandOver(ctx context.Context, to uint64) error {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	if err := s.etcd.Server.MoveLeader(ctx, s.etcd.Server.Lead(), to); err != nil {
		return fmt.Errorf("hand over to member %x: %w", to, control.Unavailable(err))
	}
	return nil
}

// ReachesLeader reports whether this member is the leader or is connected to it.
func (s *Server) ReachesLeader() bool {
	leader := s.etcd.Server.Leader()
	transport, err := raftTransport(s.etcd.Server)
	return leader == s.etcd.Server.MemberID() || err == nil && !transport.ActiveSince(leader).IsZero()
}

// WasRemoved reports whether a member at one of the URLs confirms that this member has been removed. It skips the members that this
// one knows, because they tell it anyway.
func (s *Server) WasRemoved(ctx context.Context, peerURLs []string) bool {
	members := s.LocalMembers()
	peerURLs = slices.DeleteFunc(slices.Clone(peerURLs), func(url string) bool {
		return url == s.cfg.PeerURL || slices.ContainsFunc(members, func(m control.Member) bool { return m.PeerURL == url })
	})
	client, err := s.cfg.peerClient()
	if err != nil {
		return false
	}
	defer client.CloseIdleConnections()
	return slices.Contains(shard.All(ctx, peerURLs, func(ctx context.Context, url string) bool {
		return saysRemoved(ctx, client, url, s.etcd.Server.MemberID(), s.etcd.Server.Cluster().ID())
	}), true)
}

// Find asks the stores that are not among its endpoints whether they are voters. If any are, it directs later requests to them.
func (r *Remote) Find(ctx context.Context, stores []control.StoreRecord) {
	urlOf := func(s control.StoreRecord) string { return "https://" + s.Addr }
	known := r.client.Endpoints()
	stores = slices.DeleteFunc(slices.Clone(stores), func(s control.StoreRecord) bool {
		return s.State == control.StoreGone || slices.Contains(known, urlOf(s))
	})
	client, err := ServerConfig{TLS: r.cfg.TLS, Dial: r.cfg.Dial}.peerClient()
	if err != nil {
		return
	}
	defer client.CloseIdleConnections()
	found := shard.All(ctx, stores, func(ctx context.Context, s control.StoreRecord) string {
		members, _ := fetchMembers(ctx, client, urlOf(s)) // most stores have no member
		if slices.ContainsFunc(members, func(m control.Member) bool { return m.Name == control.MemberName(s.Name, s.UUID) && !m.Learner }) {
			return urlOf(s)
		}
		return ""
	})
	if found = slices.DeleteFunc(found, func(url string) bool { return url == "" }); len(found) > 0 {
		// The old endpoints stay until Members succeeds, because one that was found may itself be a former member.
		r.client.SetEndpoints(append(found, known...)...)
	}
}
