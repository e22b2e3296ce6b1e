package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// A node outside the home region must be able to start while the home is unreachable, or nothing could fail over. It starts detached:
// it serves what its store holds, and passes the start gate, the disk guard and the registration in the background.
//
// Only the home can tell whether such a node's directory is current. Until it has, the node takes no raft messages and withholds
// its history, because a peer that saw an outdated history would conclude that its own directory has diverged.

// attachWait is how long a detached start waits for its registration before it continues without.
const attachWait = 3 * time.Second

var errDetached = errors.New("this node has not reached the home region since its start")

// Registered reports whether the store has registered. After Enter, it is false only on a node that started detached.
func (m *Member) Registered() bool { return !m.guard.startsDetached || m.registered.Load() }

// openDetached gives the node a client of the control plane that never connects.
func (m *Member) openDetached() error {
	remote, err := etcdplane.OpenRemote(etcdplane.RemoteConfig{
		Endpoints: []string{peerURL(m.cfg.Address)}, TLS: m.deps.TLSFiles(), Logger: m.logger,
		Dial: func(context.Context, string) (net.Conn, error) { return nil, errDetached },
	})
	m.remote.Store(remote)
	return err
}

// enterDetached is Enter for a node that starts detached.
func (m *Member) enterDetached(ctx context.Context) error {
	m.deps.Work.Start("return to the cluster", m.attach)
	waiting, cancel := context.WithTimeout(ctx, attachWait)
	defer cancel()
	if loop.Until(waiting, m.registered.Load) != nil && ctx.Err() == nil {
		m.logger.Warn("the home region has not responded; starting from this node's copy of the control plane")
	}
	return ctx.Err()
}

// attach waits for the home, and then makes the checks and the registration of an ordinary start.
func (m *Member) attach(ctx context.Context) error {
	members, err := m.awaitConfirmation(ctx)
	if err != nil {
		return err
	}
	remote, err := etcdplane.OpenRemote(etcdplane.RemoteConfig{
		Endpoints: members, TLS: m.deps.TLSFiles(), Dial: m.deps.Dial, Logger: m.logger,
	})
	if err != nil {
		return err
	}
	m.etcdPlane.UseRemote(remote)
	m.remote.Swap(remote).Close()
	if err := whileUnavailable(ctx, m.register); err != nil {
		return err
	}
	m.guard.confirmed.Store(true)
	m.registered.Store(true)
	m.startSession()
	m.logger.Info("registered with the home region")
	return nil
}

// awaitConfirmation returns the URLs of the control plane's members once the node has been admitted, and a survey that reached one of
// them has found nothing wrong with the data directory.
func (m *Member) awaitConfirmation(ctx context.Context) (members []string, err error) {
	for {
		joined, err := m.passGate(ctx)
		switch {
		case err != nil:
			return nil, err
		case joined.form:
			return nil, fmt.Errorf("form cluster: the store in %s has standbys of cluster %s, but no peer knows of it", m.dir, m.dir.Ident().ClusterID)
		}
		if err := m.dir.Adopt(joined.clusterID); err != nil {
			return nil, err
		}
		addrs := m.guard.knownAddrs(membersAt(joined.members))
		s := m.guard.surveyPeers(ctx, addrs)
		if err := m.guard.checkSurvey(s); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(s.own, func(r peerReport) bool { return slices.Contains(joined.members, peerURL(r.res.GetAddress())) }) {
			return joined.members, nil
		}
		if err := loop.Sleep(ctx, probeEvery); err != nil {
			return nil, err
		}
	}
}

func membersAt(urls []string) (members []control.Member) {
	for _, url := range urls {
		members = append(members, control.Member{PeerURL: url})
	}
	return members
}
