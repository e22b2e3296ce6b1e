package cluster

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
)

// callGrace is how long calls from other nodes may take to finish when this node stops.
const callGrace = time.Second

// NetworkConfig is what OpenNetwork needs. All fields are required unless they say otherwise.
type NetworkConfig struct {
	// Listener is the node's only port. MaxWaiting limits both the connections that are not yet identified and those that are not
	// yet accepted.
	Listener   net.Listener
	MaxWaiting int
	// PublicTLS says that the server on Public accepts TLS.
	PublicTLS bool
	// Secrets has the secret that this node's certificate comes from, and optionally a second one that is accepted from peers.
	Secrets []peer.Secret
	// Store and Boot identify this start of this node.
	Store string
	Boot  uint64
	// Failover is the node's last one, or zero. OnMismatch is called for the peers that are refused for having another.
	Failover   peer.Failover
	OnMismatch peer.MismatchFunc
	// SnapshotRateBytes limits outgoing snapshots to this many bytes per second.
	SnapshotRateBytes int64
	// Local is used only after Serve.
	Local *hosted.Shards
	Peers *Peers
	// Member responds to the calls that peers make even while this node is starting.
	Member route.Member
	// Disk exchanges the announcements by which nodes detect a restored disk.
	Disk   DiskGuard
	Logger *slog.Logger
	// Tracer continues the traces of forwarded commands.
	Tracer trace.Tracer
}

// DiskGuard decides whether this node's disk may take part in the cluster.
type DiskGuard interface {
	// Announcement appends this store's history to b, and ReceiveAnnouncement checks that of a peer.
	Announcement(b []byte, firstContact bool) []byte
	ReceiveAnnouncement(from string, payload []byte)
	// MayReplicate is false while the disk is unconfirmed, and once it was found to be unusable. Raft messages are then dropped.
	MayReplicate() bool
}

// Services are the parts that handle the traffic of peers once the node is serving.
type Services struct {
	Router   *route.Router
	Poller   *route.Poller
	Gossip   *Gossip
	Watchdog *Watchdog
}

// Network is this node's end of the connections between nodes: raft messages, heartbeats, snapshots, calls and etcd's protocol,
// all over mutual TLS on the node's one port. It runs from the start. Until Serve is called it drops raft messages and snapshots,
// which their senders repeat.
type Network struct {
	Mesh      *peer.Mesh
	Transport *peer.Transport
	Snapshots *Snapshots

	cfg       NetworkConfig
	creds     *peer.Credentials
	files     *peer.Files
	mux       *peer.Mux
	callsPath string
	calls     http.Handler
	forwarded callServer
	// mounted maps the paths of further services to their handlers.
	mounted sync.Map
	// etcd is nil until this node's member of the control plane has started, and services until Serve.
	etcd     atomic.Pointer[http.Handler]
	services atomic.Pointer[Services]
}

// OpenNetwork prepares the network and connects cfg.Peers to it. It writes nothing to the data directory and starts no goroutine.
// The caller must call Close.
func OpenNetwork(cfg NetworkConfig) (_ *Network, err error) {
	nw := &Network{cfg: cfg}
	if err := nw.makeCredentials(); err != nil {
		return nil, err
	}
	nw.Mesh = peer.NewMesh(nw.creds, cfg.Logger)
	nw.creds = nw.Mesh.Credentials()
	nw.mux, err = peer.NewMux(peer.MuxConfig{
		Listener: cfg.Listener, TLS: nw.creds, PublicTLS: cfg.PublicTLS, Logger: cfg.Logger,
		MostPending: cfg.MaxWaiting, Backlog: cfg.MaxWaiting,
	})
	if err != nil {
		return nil, err
	}
	nw.Transport, err = peer.New(peer.Config{
		Store: cfg.Store, Boot: cfg.Boot, TLS: nw.creds, Logger: cfg.Logger, Health: nw.health, HasRegions: cfg.Peers.hasRegions,
		OnFrame: nw.receiveFrame, OnMessage: nw.receiveMessage, Announce: cfg.Disk.Announcement,
		OnSuspect: func(store string) { nw.suspect(store, true) },
		OnAlive:   func(store string) { nw.suspect(store, false) },
	})
	if err != nil {
		return nil, err
	}
	nw.Snapshots = newSnapshots(cfg, nw.creds)
	cfg.Peers.Client, cfg.Peers.transport, cfg.Peers.relays = nw.creds.HTTPClient(), nw.Transport, nw.Mesh.Relays
	nw.mux.Handle(peer.ProtoRelay, nw.Mesh.Relay)
	nw.mux.Handle(peer.ProtoFrames, nw.Transport.Serve)
	nw.mux.Handle(peer.ProtoBulk, func(conn net.Conn) {
		if nw.serving() {
			nw.Snapshots.receive(conn)
		}
	})
	handler := route.HandlerConfig{
		Self: cfg.Store, Local: nw.local, Member: cfg.Member, Logger: cfg.Logger, Tracer: cfg.Tracer,
		Poller:   func() *route.Poller { return nw.services.Load().Poller },
		Suspects: func(store string) bool { return nw.serving() && nw.services.Load().Router.Suspects(store) },
	}
	nw.callsPath, nw.calls = route.NewHandler(handler)
	nw.forwarded = callServer{Service: route.NewService(handler), Logger: cfg.Logger}
	if nw.files, err = nw.creds.OpenFiles(); err != nil {
		return nil, err
	}
	return nw, nil
}

// makeCredentials makes this start's certificate.
func (nw *Network) makeCredentials() (err error) {
	nw.creds, err = peer.NewCredentials(nw.cfg.Secrets[0], nw.cfg.Store, nw.cfg.Failover, nw.cfg.OnMismatch)
	if err == nil && len(nw.cfg.Secrets) > 1 {
		nw.creds, err = nw.creds.Accepting(nw.cfg.Secrets[1])
	}
	return err
}

// DeriveKeys derives a key for purpose from each secret that this node accepts, its own first.
func (nw *Network) DeriveKeys(purpose string) ([][]byte, error) {
	var keys [][]byte
	for _, secret := range nw.cfg.Secrets {
		key, err := secret.DeriveKey(purpose)
		if err != nil {
			return nil, fmt.Errorf("derive a key from the cluster secret: %w", err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// Public returns the listener for the connections that do not come from nodes.
func (nw *Network) Public() net.Listener { return nw.mux.Public() }

// TLSFiles returns this start's credentials for etcd, which reads them from files. They are not in the data directory.
func (nw *Network) TLSFiles() control.TLSFiles {
	return control.TLSFiles{CA: nw.files.CA, Cert: nw.files.Cert, Key: nw.files.Key}
}

// Close removes the files of TLSFiles. etcd must have stopped.
func (nw *Network) Close() error { return nw.files.Close() }

// Start runs the network. Outgoing connections run in the group work. The port runs in the group links, which the node stops
// last, so that peers still get responses while it transfers its leaderships.
func (nw *Network) Start(work, links *loop.Group) {
	working, stopWorking := context.WithCancel(context.Background())
	nw.mux.Handle(peer.ProtoCalls, func(conn net.Conn) {
		store := peer.StoreOf(conn.(*tls.Conn).ConnectionState())
		nw.forwarded.Serve(working, conn, func() bool { return nw.isOld(store) })
	})
	links.Start("port", nw.mux.Run)
	links.Start("calls to other nodes", func(ctx context.Context) error {
		nw.cfg.Peers.Calls.Run(ctx, nw.Mesh.DialCalls)
		return nil
	})
	links.Start("paths to other nodes", nw.Mesh.Run)
	links.Start("calls from other nodes", func(ctx context.Context) error {
		defer nw.cfg.Peers.Client.CloseIdleConnections()
		return httpserver.Serve(ctx, httpserver.New(nw, nw.cfg.Logger), nw.mux.Cluster(), callGrace)
	})
	work.Start("connections to other nodes", func(ctx context.Context) error {
		defer stopWorking()
		return nw.Transport.Run(ctx)
	})
}

// Serve passes the traffic of peers to services from now on.
func (nw *Network) Serve(work *loop.Group, services Services) {
	nw.services.Store(&services)
	nw.Transport.SuspectAgain() // repeats the suspicions that arose before anything listened
	work.Start("replica loop watchdog", services.Watchdog.Run)
	work.Start("snapshots", nw.Snapshots.Run)
}

// ServeEtcd sets the handler for etcd's peer protocol, or removes it if handler is nil.
func (nw *Network) ServeEtcd(handler http.Handler) {
	if handler == nil {
		nw.etcd.Store(nil)
		return
	}
	nw.etcd.Store(&handler)
}

// Mount serves a further service for peers at path, which has the form "/package.Service/".
func (nw *Network) Mount(path string, handler http.Handler) { nw.mounted.Store(path, handler) }

// ServeHTTP routes a request from a peer to the handler of its service, or else to etcd.
func (nw *Network) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if handler, ok := nw.mounted.Load(r.URL.Path[:strings.LastIndexByte(r.URL.Path, '/')+1]); ok {
		handler.(http.Handler).ServeHTTP(w, r)
		return
	}
	if strings.HasPrefix(r.URL.Path, nw.callsPath) {
		nw.serveCall(w, r)
		return
	}
	if handler := nw.etcd.Load(); handler != nil {
		(*handler).ServeHTTP(w, r)
		return
	}
	http.Error(w, "no etcd member here yet", http.StatusServiceUnavailable)
}

// serveCall refuses the calls of an old node, except those that an upgraded node makes before it has registered.
func (nw *Network) serveCall(w http.ResponseWriter, r *http.Request) {
	isStarting := r.URL.Path == clusterv1connect.NodeServiceProbeProcedure || r.URL.Path == clusterv1connect.NodeServiceJoinProcedure
	if !isStarting && nw.isOld(peer.StoreOf(*r.TLS)) {
		http.Error(w, "the calling node runs a version before 0.5.0", http.StatusServiceUnavailable)
		return
	}
	nw.calls.ServeHTTP(w, r)
}

// isOld reports whether a store belongs to a node from before version 0.5.0. Such a node must not lead, count toward a majority, or pass
// on requests and leases that it cannot check. An upgraded node registers before it serves, so it is old only until the next refresh.
func (nw *Network) isOld(store string) bool { return IsOld(nw.cfg.Peers.record(store)) }

func (nw *Network) serving() bool { return nw.services.Load() != nil }

func (nw *Network) local() route.Local {
	if !nw.serving() {
		return nil
	}
	return nw.cfg.Local
}

func (nw *Network) receiveFrame(f replica.Frame) {
	if nw.serving() && nw.cfg.Disk.MayReplicate() && !nw.isOld(f.From) {
		nw.cfg.Local.Host.Receive(f)
	}
}

func (nw *Network) receiveMessage(from string, kind byte, payload []byte) {
	if kind == peer.KindAnnouncement {
		nw.cfg.Disk.ReceiveAnnouncement(from, payload)
	} else if s := nw.services.Load(); s != nil {
		s.Gossip.Receive(from, Kind(kind), payload)
	}
}

// suspect passes on the failure detector's verdict that a peer is unreachable or stalled, or has recovered.
func (nw *Network) suspect(store string, is bool) {
	s := nw.services.Load()
	if s == nil {
		return
	}
	s.Router.Suspect(store, is)
	s.Poller.Disturbed()
	nw.cfg.Local.Host.Suspect(store, is)
	if is {
		nw.cfg.Local.Dispatcher.SetInterest(store, nil)
	}
}

// health returns the content of this node's heartbeats. A starting node has not checked its clock, so peers must not compare
// theirs with it.
func (nw *Network) health() peer.Health {
	s := nw.services.Load()
	if s == nil {
		return peer.Health{WallMS: time.Now().UnixMilli(), ClockMS: time.Now().UnixMilli()}
	}
	h, clock := s.Watchdog.health(), nw.cfg.Local.Clock
	h.WallMS, h.ClockMS, h.ClockOK = time.Now().UnixMilli(), clock.Now(), clock.MayFire()
	return h
}
