package etcdplane

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// peerServerName is the name in every node's certificate. Any process that knows the cluster's secret is a node,
	// whatever its address.
	peerServerName = "carillon-node"
	// peerDialTimeout and peerCallTimeout bound the requests that this package itself sends to a peer.
	peerDialTimeout = 2 * time.Second
	peerCallTimeout = 5 * time.Second
	// peerWriteTimeout is how long a write to a peer may block before the connection is closed. Without it, a stream
	// to a frozen or partitioned peer would block the new stream that the peer opens when it returns.
	peerWriteTimeout = 5 * time.Second
	// stopGrace is how long a stop waits for a peer to finish sending a request or reading a response.
	stopGrace = time.Second
	// maxPeerResponse limits the size in bytes of a peer's member list.
	maxPeerResponse = 1 << 20
)

func validateTLS(f control.TLSFiles) error {
	if f.CA == "" || f.Cert == "" || f.Key == "" {
		return errors.New("CA, Cert and Key are required")
	}
	return nil
}

func tlsInfo(f control.TLSFiles) transport.TLSInfo {
	return transport.TLSInfo{
		CertFile: f.Cert, KeyFile: f.Key, TrustedCAFile: f.CA, ClientCertAuth: true, ServerName: peerServerName,
	}
}

func checkPeerURL(text string) error {
	u, err := url.Parse(text)
	if err != nil {
		return fmt.Errorf("parse: %w", err)
	}
	if u.Scheme != "https" || u.Hostname() == "" || u.Port() == "" || u.Host != strings.TrimPrefix(text, "https://") {
		return fmt.Errorf("%q is not https://host:port", text)
	}
	return nil
}

// PeerHandler returns the handler for etcd's peer protocol, at /raft, /members, /leases, /version and /downgrade. Over
// HTTP/2 it also serves etcd's client API, which a Remote uses. Once etcd is stopping, it responds with status 503.
//
// The handler must be served only to other nodes, from before Ready until after Close. Its streams last as long as the
// members run, so the HTTP server must set neither a ReadTimeout nor a WriteTimeout.
func (s *Server) PeerHandler() http.Handler {
	peers := withWriteTimeout(etcdhttp.NewPeerHandler(s.etcd.GetLogger(), s.etcd.Server))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		switch {
		case s.gate.closed():
			err = rpctypes.ErrGRPCStopped
		case r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc"):
			// While gRPC's server stops, it still accepts calls through ServeHTTP and then waits for them, so a watch that
			// arrived at that moment would block Close forever.
			serveUntil(s.closed, w, r, s.api)
		case endsWithEtcd(r.URL.Path):
			s.moves.observe(r)
			peers.ServeHTTP(w, r)
		default:
			err = s.gate.do(r.Context(), func(ctx context.Context) error {
				serveUntil(s.gate.stopping.Done(), w, r.WithContext(ctx), peers)
				return nil
			})
		}
		if err != nil {
			http.Error(w, "the etcd member has stopped", http.StatusServiceUnavailable)
		}
	})
}

// endsWithEtcd reports whether a request may ignore its context and wait until raft or the leases have stopped, which would
// deadlock inside the stopGate. Raft streams, proposals without a leader and renewals of expired leases do. They use no files.
func endsWithEtcd(path string) bool {
	return path == rafthttp.RaftPrefix || path == leasehttp.LeasePrefix || strings.HasPrefix(path, rafthttp.RaftStreamPrefix)
}

// serveUntil serves one request, and ends it when stop is closed, even if the peer has stalled.
func serveUntil(stop <-chan struct{}, w http.ResponseWriter, r *http.Request, next http.Handler) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	served := make(chan struct{})
	defer close(served)
	watcher.Go(func() {
		select {
		case <-stop:
			cancel()
			// An error means that the connection is closed or does not support deadlines, as in tests.
			control, deadline := http.NewResponseController(w), time.Now().Add(stopGrace)
			_ = control.SetReadDeadline(deadline)
			_ = control.SetWriteDeadline(deadline)
		case <-served:
		}
	})
	next.ServeHTTP(w, r.WithContext(ctx))
}

// withWriteTimeout limits each write of a response to peerWriteTimeout.
func withWriteTimeout(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		timed := &peerWriter{ResponseWriter: w, control: http.NewResponseController(w)}
		timed.extend()
		next.ServeHTTP(timed, r)
		// Clear the deadline, so that it does not apply to the server's remaining writes or to the next request on the
		// connection. An error means that the connection does not support deadlines, as in tests.
		_ = timed.control.SetWriteDeadline(time.Time{})
	})
}

// peerWriter gives every write its own deadline.
type peerWriter struct {
	http.ResponseWriter
	control *http.ResponseController
}

// extend renews the write deadline. An error means that the connection does not support deadlines, as in tests.
func (w *peerWriter) extend() { _ = w.control.SetWriteDeadline(time.Now().Add(peerWriteTimeout)) }

func (w *peerWriter) WriteHeader(status int) {
	w.extend()
	w.ResponseWriter.WriteHeader(status)
}

func (w *peerWriter) Write(b []byte) (int, error) {
	w.extend()
	return w.ResponseWriter.Write(b)
}

// Flush implements http.Flusher, which etcd's streams require. An error surfaces at the next write.
func (w *peerWriter) Flush() {
	w.extend()
	_ = w.control.Flush()
}

func (w *peerWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// whyStopped returns the reason why etcd has stopped. etcd stops by itself only when it learns that its member was
// removed. Because ErrRemoved causes the member's data to be abandoned, the removal must be confirmed by the local
// membership or by a peer.
func (s *Server) whyStopped(ctx context.Context) error {
	select {
	case <-s.closed:
		return errors.New("it was closed")
	default:
	}
	server := s.etcd.Server
	id := server.MemberID()
	if server.IsIDRemoved(uint64(id)) {
		return control.ErrRemoved
	}
	if s.cfg.PeerURL == "" {
		return errors.New("it stopped by itself")
	}
	client, err := s.cfg.peerClient()
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()
	for _, m := range server.Cluster().Members() {
		for _, peer := range m.PeerURLs {
			if m.ID != id && saysRemoved(ctx, client, peer, id, server.Cluster().ID()) {
				return control.ErrRemoved
			}
		}
	}
	return errors.New("it stopped by itself, and no peer says that it was removed")
}

// saysRemoved reports whether a peer considers member id removed. It requests a raft stream, which a peer refuses to a
// removed member with status 410. The request names no recipient, so the peer never actually opens a stream.
func saysRemoved(ctx context.Context, client *http.Client, peer string, id, cluster types.ID) bool {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, peer+rafthttp.RaftStreamPrefix+"/message/"+id.String(), nil)
	if err != nil {
		return false
	}
	r.Header.Set("X-Server-From", id.String())
	r.Header.Set("X-Server-Version", version.Version)
	r.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)
	r.Header.Set("X-Etcd-Cluster-ID", cluster.String())
	response, err := client.Do(r)
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusGone
}

func (c ServerConfig) peerClient() (*http.Client, error) {
	rt, err := transport.NewTransport(tlsInfo(c.TLS), peerDialTimeout)
	if err != nil {
		return nil, fmt.Errorf("load TLS files: %w", err)
	}
	return &http.Client{Transport: c.Dial.install(rt), Timeout: peerCallTimeout}, nil
}

// admitted checks, before an empty directory joins a cluster, that the other members expect it. Its address must
// belong to a learner that has its name and has never started. etcd itself would take the place of any member at that
// address.
//
// It returns that learner's id and the current initial cluster, because etcd rejects a list that lacks a member
// admitted in the meantime. All peers are queried and must agree on the id. A lagging peer is detected only if another
// one responds.
func (c ServerConfig) admitted(ctx context.Context) (id uint64, initial string, err error) {
	cluster, err := types.NewURLsMap(c.InitialCluster)
	if err != nil {
		return 0, "", fmt.Errorf("parse InitialCluster: %w", err)
	}
	client, err := c.peerClient()
	if err != nil {
		return 0, "", err
	}
	defer client.CloseIdleConnections()
	var refusals []error
	for _, peer := range cluster.URLs() {
		if peer == c.PeerURL {
			continue
		}
		var found uint64
		members, err := fetchMembers(ctx, client, peer)
		if err == nil {
			found, err = c.findAdmitted(members)
		}
		switch {
		case err != nil:
			refusals = append(refusals, fmt.Errorf("%s: %w", peer, err))
		case id == 0:
			id, initial = found, initialCluster(members)
		case id != found: // a store that joins again has the same name as its previous member
			return 0, "", fmt.Errorf("%w: one peer expects member %x and another expects %x, so one of them is out of date",
				control.ErrNotAdmitted, id, found)
		}
	}
	switch {
	case id != 0:
		return id, initial, nil
	case len(refusals) == 0:
		return 0, "", fmt.Errorf("%w: InitialCluster names no other member", control.ErrNotAdmitted)
	default:
		return 0, "", errors.Join(refusals...)
	}
}

func (c ServerConfig) findAdmitted(members []control.Member) (id uint64, err error) {
	for _, m := range members {
		if m.PeerURL != c.PeerURL {
			continue
		}
		if m.Name == c.Name && m.Learner && !m.Started {
			return m.ID, nil
		}
		return 0, fmt.Errorf("%w: address %s belongs to member %x %q, which has already started or is a different member",
			control.ErrNotAdmitted, c.PeerURL, m.ID, m.Name)
	}
	return 0, fmt.Errorf("%w: no member has the address %s", control.ErrNotAdmitted, c.PeerURL)
}

func fetchMembers(ctx context.Context, client *http.Client, peer string) ([]control.Member, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, peer+"/members", nil)
	if err != nil {
		return nil, fmt.Errorf("request member list: %w", err)
	}
	response, err := client.Do(r)
	if err != nil {
		return nil, fmt.Errorf("request member list: %w", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New("request member list: status " + strconv.Itoa(response.StatusCode))
	}
	var listed []*membership.Member
	if err := json.NewDecoder(io.LimitReader(response.Body, maxPeerResponse)).Decode(&listed); err != nil {
		return nil, fmt.Errorf("decode members: %w", err)
	}
	members := make([]control.Member, 0, len(listed))
	for _, m := range listed {
		members = append(members, memberOf(m))
	}
	return members, nil
}
