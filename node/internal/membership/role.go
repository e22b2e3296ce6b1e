package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// addressRetry is the pause before a member tries again to record its address.
	addressRetry = time.Second
	// standByEvery is how often a node without an etcd member checks whether the cluster needs another one. movingEvery replaces it
	// while a voter is moving to another zone or region, so that the node's client follows the members closely.
	standByEvery = 10 * time.Second
	movingEvery  = time.Second
	// leaveDelay is how long a removed node keeps running. It may have received the call that removed it, which has yet to store its
	// outcome in the audit log.
	leaveDelay = 2 * time.Second
)

// followRole alternates between running an etcd member and being a client of the other members, as the membership changes. It
// runs on a node with peers until ctx ends.
func (m *Member) followRole(ctx context.Context) error {
	for {
		if m.etcd.Load() == nil {
			if err := m.standBy(ctx); err != nil {
				return err
			}
		}
		etcd := m.etcd.Load()
		group, groupCtx := errgroup.WithContext(ctx)
		group.Go(func() error { return etcd.Run(groupCtx) })
		group.Go(func() error { return m.maintainMember(groupCtx, etcd) })
		group.Go(func() error { return m.watchRemoval(groupCtx, etcd) })
		group.Go(func() error { return m.leadFromHome(groupCtx, etcd) })
		if err := group.Wait(); !errors.Is(err, control.ErrRemoved) {
			return err
		}
		m.logger.Info("this node's member of the control plane was removed; continuing as a client of the other members")
		if err := m.stepDown(etcd); err != nil {
			return err
		}
	}
}

// maintainMember records the member's current address in etcd, and then promotes the member to a voter once the cluster needs it.
func (m *Member) maintainMember(ctx context.Context, etcd *etcdplane.Server) error {
	for {
		err := etcd.SetPeerURL(ctx)
		if err == nil {
			break
		}
		m.logger.Debug("cannot record the member's address yet; retrying", "error", err)
		if loop.Sleep(ctx, addressRetry) != nil {
			return nil
		}
	}
	if err := etcd.AwaitVote(ctx, m.isHome, m.isNextVoter); err != nil && ctx.Err() == nil {
		return err
	}
	return nil
}

// isNextVoter reports whether this node should take over from a voter in a more crowded zone, or outside the home.
func (m *Member) isNextVoter(members []control.Member) bool {
	return m.knownRegions().NextVoter(m.peers.Records(), members) == m.dir.Ident().StoreUUID
}

// stepDown connects the control plane client to the other members, and discards this node's member, which has been removed. The
// store's lease belongs to the cluster and is unaffected.
func (m *Member) stepDown(etcd *etcdplane.Server) error {
	remote, err := m.dialOtherMembers(etcd)
	if err != nil {
		return err
	}
	m.remote.Store(remote)
	m.etcdPlane.UseRemote(remote)
	return m.dropMember(etcd)
}

// dialOtherMembers returns a client of all members but this node's own.
func (m *Member) dialOtherMembers(etcd *etcdplane.Server) (*etcdplane.Remote, error) {
	cfg := m.memberConfig()
	var endpoints []string
	for _, other := range without(etcd.LocalMembers(), cfg.Name) {
		endpoints = append(endpoints, other.PeerURL)
	}
	return etcdplane.OpenRemote(etcdplane.RemoteConfig{Endpoints: endpoints, TLS: cfg.TLS, Dial: cfg.Dial, Logger: m.logger})
}

// standBy waits until the control plane has too few members or needs one in this node's zone, and then starts one on this node. It
// returns nil only if the member is running. It also ends a node that was removed from the cluster, which is safe only here: while
// the node has a member, the control plane may need its vote to remove that member.
func (m *Member) standBy(ctx context.Context) error {
	var members []control.Member
	var checked time.Time
	for loop.NextTick(ctx, movingEvery) {
		if !m.registered.Load() || m.regions.Load() != nil && !m.membersMayChange(members) && time.Since(checked) < standByEvery {
			continue
		}
		current, err := m.remote.Load().Members(ctx)
		if err != nil {
			m.logger.Debug("cannot read the members of the control plane; retrying", "error", err)
			m.remote.Load().Find(ctx, m.peers.Records())
			continue
		}
		if m.isGone(ctx) {
			_ = loop.Sleep(ctx, leaveDelay) // if the node is stopping already, it still reports why it cannot return
			return fmt.Errorf("%w: start the node with an empty data directory to rejoin the cluster", control.ErrStoreGone)
		}
		members, checked = current, time.Now()
		others := without(members, control.MemberName(m.cfg.Name, m.dir.Ident().StoreUUID))
		switch {
		case !m.isHome():
			continue
		case len(others) < control.Voters:
			m.logger.Info("the control plane has too few members; this node is becoming one", "members", len(members))
		case m.isNextVoter(members):
			m.logger.Info("the control plane needs a voter in this node's zone or region; this node is becoming one", "locality", m.cfg.Locality.String())
		default:
			continue
		}
		etcd, err := m.joinAsMember(ctx, others)
		if err != nil {
			m.logger.Warn("could not become a member of the control plane; retrying", "error", err)
			continue
		}
		if err := m.stepUp(ctx, etcd); !errors.Is(err, control.ErrRemoved) {
			return err
		}
		if err := m.dropMember(etcd); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// membersMayChange reports whether a vote is being moved, or is about to be, given the last known members.
func (m *Member) membersMayChange(members []control.Member) bool {
	regions := m.knownRegions()
	return len(members) > control.Voters || regions.NextVoter(m.peers.Records(), members) != "" ||
		regions.Switchover != nil || regions.IsSet() && m.isHome() && len(members) < control.Voters
}

// isGone reports whether the control plane confirms that this node's store is gone.
func (m *Member) isGone(ctx context.Context) bool {
	stores, err := m.plane.Stores(ctx)
	return err == nil && slices.ContainsFunc(stores, func(s control.StoreRecord) bool {
		return s.UUID == m.dir.Ident().StoreUUID && s.State == control.StoreGone
	})
}

// joinAsMember asks the other members to admit this running node, and opens its etcd member. If that fails after the member has
// stored data, it resumes at the node's next start.
func (m *Member) joinAsMember(ctx context.Context, others []control.Member) (*etcdplane.Server, error) {
	joined, err := m.requestJoin(ctx, peersOf(others))
	switch {
	case err != nil:
		return nil, err
	case joined.initialCluster == "":
		return nil, errors.New("join control plane: another node filled the vacancy first")
	}
	cfg := m.memberConfig()
	cfg.InitialCluster = joined.initialCluster
	return etcdplane.OpenServer(ctx, cfg)
}

// stepUp waits until a new member can serve, and then moves the control plane client to it.
func (m *Member) stepUp(ctx context.Context, etcd *etcdplane.Server) error {
	if err := m.runMember(ctx, etcd); err != nil {
		return err
	}
	m.etcdPlane.UseServer(etcd)
	m.remote.Load().Close()
	return nil
}

// without returns members except the one with the given name. Callers use it to ignore this node's own member, which may have
// been admitted but not started.
func without(members []control.Member, name string) []control.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m control.Member) bool { return m.Name == name })
}

// peersOf returns the name and address of each member.
func peersOf(members []control.Member) (peers []Peer) {
	for _, m := range members {
		if addr, ok := strings.CutPrefix(m.PeerURL, peerScheme); ok {
			peers = append(peers, Peer{Name: m.Name, Addr: addr})
		}
	}
	return peers
}
