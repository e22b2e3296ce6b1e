package etcdplane

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/carillon-scheduler/carillon/control"
)

// moves sends a member's raft traffic to where the other members are now, if that is not where the membership says.
//
// A member's address is replicated state, which only a majority can change, so a majority that has moved could never record its
// new addresses. A redirection changes nothing but the address that this process dials. Members still identify each other by
// certificate, cluster id and member id. Once they have a leader, each records its own address with SetPeerURL.
type moves struct {
	server *etcdserver.EtcdServer
	logger *slog.Logger

	mu sync.Mutex
	// current is the last URL that each member was redirected to.
	current map[types.ID]string
}

// Redirect tells the member that the node of a store is reached at peerURL. It does nothing if that store has no member. etcd
// returns to recorded addresses while it replays its log, so the call should be repeated until the server is ready.
func (s *Server) Redirect(storeUUID, peerURL string) error {
	for _, m := range s.LocalMembers() {
		if len(storeUUID) >= control.StoreDigits && strings.HasSuffix(m.Name, "-"+storeUUID[:control.StoreDigits]) {
			return s.moves.redirect(types.ID(m.ID), peerURL)
		}
	}
	return nil
}

// observe learns a member's address from its request for a raft stream. A member that has moved and is far behind needs this:
// the leader must dial it to send a snapshot, and without that snapshot it cannot record its address.
func (m *moves) observe(r *http.Request) {
	if !strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix) || r.Header.Get("X-Etcd-Cluster-ID") != m.server.Cluster().ID().String() {
		return
	}
	id, err := types.IDFromString(r.Header.Get("X-Server-From"))
	if peerURL := r.Header.Get("X-PeerURLs"); err == nil && peerURL != "" {
		if err := m.redirect(id, peerURL); err != nil {
			m.logger.Debug("member not redirected", "member", id.String(), "error", err)
		}
	}
}

func (m *moves) redirect(id types.ID, peerURL string) error {
	if err := checkPeerURL(peerURL); err != nil {
		return fmt.Errorf("redirect member %s: %w", id, err)
	}
	member := m.server.Cluster().Member(id)
	if member == nil || id == m.server.MemberID() {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	recorded := slices.Contains(member.PeerURLs, peerURL)
	last, redirected := m.current[id]
	if recorded && (!redirected || last == peerURL) {
		return nil
	}
	transport, err := raftTransport(m.server)
	if err != nil {
		return fmt.Errorf("redirect member %s: %w", member.Name, err)
	}
	transport.UpdatePeer(id, []string{peerURL})
	if last != peerURL {
		m.logger.Info("a member of the control plane has moved", "member", member.Name, "recorded", member.PeerURLs, "now", peerURL)
	}
	m.current[id] = peerURL
	return nil
}

// aliasURL spells the port of a peer URL with a leading zero: the same address under a name that no other member has.
func aliasURL(peerURL string) string {
	colon := strings.LastIndex(peerURL, ":")
	return peerURL[:colon+1] + "0" + peerURL[colon+1:]
}
