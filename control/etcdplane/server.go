package etcdplane

import (
	"cmp"
	"context"
	"errors"
	"expvar"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/carillon-scheduler/carillon/control"
)

// DefaultQuotaBytes bounds etcd's database, which normally stays below 20 MB. A Server reclaims space before it is reached.
const DefaultQuotaBytes = 512 << 20

// maxSocketPath is the maximum length in bytes of a Unix socket's path.
const maxSocketPath = 107

const (
	// A member that runs alone has no peers to monitor. It ticks slowly to stay cheap when idle, and does not wait for
	// an election timeout (see electSelf). etcd grants no lease shorter than one and a half election timeouts.
	loneTickMS     = 250
	loneElectionMS = 1250
	// electEvery is how often a lone member tries to elect itself while it is still replaying its log.
	electEvery = 5 * time.Millisecond
	// commitInterval is how often etcd commits its database file. A write is durable as soon as it is in the log.
	commitInterval = time.Second
	// walSegmentBytes is the size of etcd's log segments, of which it preallocates two. The default of 64 MB suits a
	// write-heavy server, but ours writes only a few entries at each start.
	walSegmentBytes = 4 << 20
	// etcd takes a snapshot every snapshotEntries entries and then retains only catchUpEntries older ones. This bounds
	// its memory and the replay at a restart.
	snapshotEntries = 2_000
	catchUpEntries  = 500
	// progressInterval is how often etcd sends a progress notification to an idle watch.
	progressInterval = time.Minute
	// readyTimeout bounds the start of a lone member. A member with peers may have to wait for them indefinitely.
	readyTimeout = 30 * time.Second

	// These apply to a member with peers. A shard's failover does not depend on etcd, so stability and a low idle cost
	// matter more than fast elections.
	memberTickMS     = 500
	memberElectionMS = 2500
	// handOverTimeout is how long a stopping leader waits for its successor, which may be stopping too. etcd would wait ten seconds.
	handOverTimeout = time.Second
	// loneURL is the placeholder address of a member without a PeerURL. No second member can join before SetPeerURL
	// replaces it.
	loneURL = "http://127.0.0.1:1"
)

// ServerConfig holds the settings of the embedded etcd.
type ServerConfig struct {
	// Dir is etcd's data directory, which is created if it is missing. Required.
	Dir string
	// Name is the member's name (see MemberName), and Token is the id of its cluster. The token identifies the cluster
	// that the first start creates, and Admit passes it to joiners. Both are required.
	Name  string
	Token string
	// PeerURL is where other members reach this one, in the form "https://host:port". The listener at that address
	// must serve PeerHandler. If empty, the member runs alone and no other can join.
	PeerURL string
	// TLS is required with a PeerURL.
	TLS control.TLSFiles
	// Dial connects to the other members.
	Dial DialFunc
	// InitialCluster is the value that Admit returned, and makes a new member join that cluster. Without it, a first
	// start creates a new cluster. It is ignored if Dir already holds a member.
	InitialCluster string
	// QuotaBytes limits the size of the database. The default is DefaultQuotaBytes.
	QuotaBytes int64
	// ClientSocket is the path of a Unix socket on which to serve etcd's client API, for operators and recovery
	// drills. If empty, there is no socket. This process does not need one.
	ClientSocket string
	// OnFatal is called where etcd would exit the process, for example after a failed write. It must not return. If
	// nil, the process exits with code 1.
	OnFatal func(error)
	// Logger gets etcd's log. Required.
	Logger *slog.Logger
}

func (c ServerConfig) validate() error {
	switch {
	case c.Dir == "":
		return errors.New("start etcd: Dir is empty")
	case c.Name == "":
		return errors.New("start etcd: Name is empty")
	case c.Token == "":
		return errors.New("start etcd: Token is empty")
	case c.Logger == nil:
		return errors.New("start etcd: Logger is nil")
	case c.QuotaBytes < 0:
		return fmt.Errorf("start etcd: QuotaBytes is %d", c.QuotaBytes)
	case len(c.ClientSocket) > maxSocketPath:
		return fmt.Errorf("start etcd: ClientSocket %q is longer than %d bytes", c.ClientSocket, maxSocketPath)
	case c.PeerURL == "" && c.InitialCluster != "":
		return errors.New("start etcd: InitialCluster without a PeerURL")
	}
	if c.PeerURL == "" {
		return nil
	}
	if err := checkPeerURL(c.PeerURL); err != nil {
		return fmt.Errorf("start etcd: PeerURL: %w", err)
	}
	if err := validateTLS(c.TLS); err != nil {
		return fmt.Errorf("start etcd: TLS: %w", err)
	}
	return nil
}

// Server is an etcd member embedded in this process. It opens no listener except the optional client socket: the
// caller serves PeerHandler for its peers. The lifecycle is OpenServer, Ready, Run and Close. The other methods are
// safe for concurrent use.
type Server struct {
	cfg    ServerConfig
	etcd   *embed.Etcd
	gate   *stopGate
	client *clientv3.Client
	// api serves etcd's client API to nodes without a member.
	api interface {
		http.Handler
		Stop()
	}
	space  *spaceReclaimer
	moves  *moves
	close  sync.Once
	closed chan struct{}
	// admission is a semaphore with one slot, so that members are admitted and removed one at a time.
	admission chan struct{}
	// transports hold the connections to the other members.
	transports []*http.Transport
}

// StartServer calls OpenServer and then Ready.
func StartServer(ctx context.Context, cfg ServerConfig) (*Server, error) {
	s, err := OpenServer(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := s.Ready(ctx); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// OpenServer starts etcd on cfg.Dir. It does not wait until etcd is ready, because with other members that requires a
// majority, which in turn requires the caller to serve PeerHandler.
//
// A first start creates a cluster of one member, or joins the one in cfg.InitialCluster. If joining fails, for example
// because other members joined meanwhile, the node must request admission again. Later starts use the membership
// stored in the directory. A failed write ends the process, because etcd's data can then no longer be trusted. Errors:
// ErrNotAdmitted.
func OpenServer(ctx context.Context, cfg ServerConfig) (*Server, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.QuotaBytes == 0 {
		cfg.QuotaBytes = DefaultQuotaBytes
	}
	var admittedID uint64
	holds, err := HoldsMember(cfg.Dir)
	if err == nil && !holds && cfg.InitialCluster != "" {
		admittedID, cfg.InitialCluster, err = cfg.admitted(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("start etcd in %s: %w", cfg.Dir, err)
	}
	streamsMayDial := make(chan struct{})
	etcdConfig, err := cfg.embedded(gateStreams(streamsMayDial))
	if err != nil {
		return nil, err
	}
	if err := discardUnformed(cfg.Dir, cfg.Logger); err != nil {
		return nil, fmt.Errorf("start etcd in %s: %w", cfg.Dir, err)
	}
	s, err := launch(cfg, etcdConfig)
	if err != nil {
		return nil, fmt.Errorf("start etcd in %s: %w", cfg.Dir, err)
	}
	s.transports, err = redirectDials(s.etcd.Server, cfg.Dial)
	close(streamsMayDial)
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("start etcd in %s: %w", cfg.Dir, err)
	}
	if id := s.MemberID(); admittedID != 0 && id != admittedID {
		// etcd takes its id from the first peer that responds, whose member list may be out of date. No peer has been
		// served yet, so the directory is unformed and the next start discards it.
		s.Close()
		return nil, fmt.Errorf("start etcd in %s: %w: an out-of-date peer mistook member %x for its predecessor %x",
			cfg.Dir, control.ErrNotAdmitted, admittedID, id)
	}
	if members := s.LocalMembers(); cfg.PeerURL == "" && len(members) > 1 {
		s.Close()
		return nil, fmt.Errorf("start etcd in %s: it is one of %d members, but has no peer address at which the others can reach it",
			cfg.Dir, len(members))
	}
	return s, nil
}

func launch(cfg ServerConfig, etcdConfig *embed.Config) (*Server, error) {
	shrinkSegments()
	gate := newStopGate()
	etcdConfig.GRPCAdditionalServerOptions = gate.interceptors() // for the client socket
	etcd, err := embed.StartEtcd(etcdConfig)
	if err != nil {
		return nil, err
	}
	return newServer(cfg, etcd, gate), nil
}

func newServer(cfg ServerConfig, etcd *embed.Etcd, gate *stopGate) *Server {
	gate.attach(etcd.Server)
	return &Server{
		cfg: cfg, etcd: etcd, gate: gate,
		client: gatedClient(etcd.Server, gate), api: v3rpc.Server(etcd.Server, nil, nil, gate.interceptors()...),
		closed: make(chan struct{}), admission: make(chan struct{}, 1),
		space: &spaceReclaimer{server: etcd.Server, gate: gate, quota: cfg.QuotaBytes, logger: cfg.Logger},
		moves: &moves{server: etcd.Server, logger: cfg.Logger, current: map[types.ID]string{}},
	}
}

// Ready waits until the server can serve requests, which requires a majority of the members. A member without a
// PeerURL must be ready within 30 seconds. A database that has reached its quota is compacted and defragmented before
// Ready returns. Errors: ErrRemoved, or ctx's error.
func (s *Server) Ready(ctx context.Context) error {
	if err := s.awaitReady(ctx); err != nil {
		return fmt.Errorf("start etcd in %s: %w", s.cfg.Dir, err)
	}
	if s.cfg.PeerURL != "" {
		s.space.reclaimOrWarn(ctx) // the majority can be lost at any time, and Run retries
	} else if err := s.space.reclaim(ctx); err != nil {
		return fmt.Errorf("start etcd in %s: %w", s.cfg.Dir, err)
	}
	return nil
}

func (s *Server) awaitReady(ctx context.Context) error {
	if s.cfg.PeerURL == "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, readyTimeout)
		defer cancel()
	}
	elect := time.NewTicker(electEvery)
	defer elect.Stop()
	for {
		select {
		case <-s.etcd.Server.ReadyNotify():
			return nil
		case <-s.etcd.Server.StoppingNotify():
			return s.whyStopped(ctx)
		case <-ctx.Done():
			if s.cfg.PeerURL != "" {
				return fmt.Errorf("wait for a majority of its members: %w", ctx.Err())
			}
			return fmt.Errorf("wait until it becomes the leader; "+
				"if it never does, its log is damaged and its directory must be restored: %w", ctx.Err())
		case <-elect.C:
			if err := electSelf(ctx, s.etcd.Server); err != nil {
				return err
			}
		}
	}
}

// electSelf makes a lone member campaign now instead of after an election timeout, by sending it the message that
// transfers leadership. It does nothing until the member has applied all committed entries, or if there are other
// members.
func electSelf(ctx context.Context, server *etcdserver.EtcdServer) error {
	applied := server.AppliedIndex()
	if server.Leader() != 0 || applied == 0 || applied < server.CommittedIndex() || len(server.Cluster().Members()) != 1 ||
		!raftCaughtUp(server) {
		return nil
	}
	self := uint64(server.MemberID())
	err := server.Process(ctx, &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &self, To: &self})
	if err != nil {
		return fmt.Errorf("elect itself: %w", err)
	}
	return nil
}

// raftCaughtUp reports whether the server's raft knows about everything that the server has applied. Raft learns of
// that one sync later. A campaign before then would search for configuration changes in entries that may already be
// compacted, and panic.
//
// etcd exposes its raft status only in a process-wide variable. If that belongs to another server in this process, the
// result is false and the member waits for its election timeout.
func raftCaughtUp(server *etcdserver.EtcdServer) bool {
	published, ok := expvar.Get("raft.status").(expvar.Func)
	if !ok {
		return false
	}
	status, ok := published.Value().(raft.Status)
	commit := status.HardState.GetCommit()
	return ok && status.ID == uint64(server.MemberID()) && commit == server.CommittedIndex() && status.Applied == commit
}

// shrinkSegments sets etcd's package variable once, before its first server starts.
var shrinkSegments = sync.OnceFunc(func() { wal.SegmentSizeBytes = walSegmentBytes })

func (c ServerConfig) embedded(logging ...zap.Option) (*embed.Config, error) {
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create etcd directory: %w", err)
	}
	peer, err := url.Parse(cmp.Or(c.PeerURL, loneURL))
	if err != nil {
		return nil, fmt.Errorf("parse PeerURL: %w", err)
	}
	c.bypassProxy()
	e := embed.NewConfig()
	e.Dir, e.Name = c.Dir, c.Name
	// etcd opens no listener for peers, because PeerHandler serves them.
	e.ListenPeerUrls, e.ListenClientUrls = nil, nil
	e.AdvertisePeerUrls, e.AdvertiseClientUrls = []url.URL{*peer}, []url.URL{*peer}
	e.InitialCluster = e.InitialClusterFromName(c.Name)
	e.InitialClusterToken = c.Token
	e.MaxLearners = maxLearners
	e.TickMs, e.ElectionMs = loneTickMS, loneElectionMS
	if c.PeerURL != "" {
		e.TickMs, e.ElectionMs = memberTickMS, memberElectionMS
		e.PeerTLSInfo = tlsInfo(c.TLS)
	}
	if c.InitialCluster != "" {
		e.InitialCluster, e.ClusterState = c.InitialCluster, embed.ClusterStateFlagExisting
	}
	if c.ClientSocket != "" {
		path, err := filepath.Abs(c.ClientSocket)
		if err != nil {
			return nil, fmt.Errorf("resolve client socket: %w", err)
		}
		e.ListenClientUrls = []url.URL{{Scheme: "unix", Path: path}}
	}
	e.QuotaBackendBytes = c.QuotaBytes
	e.SnapshotCount, e.SnapshotCatchUpEntries = snapshotEntries, catchUpEntries
	e.AutoCompactionMode, e.AutoCompactionRetention = embed.CompactorModePeriodic, "1h"
	e.BackendBatchInterval = commitInterval
	e.BootstrapDefragThresholdMegabytes = 64
	e.WatchProgressNotifyInterval = progressInterval
	e.WarningApplyDuration, e.WarningUnaryRequestDuration = time.Second, 2*time.Second
	e.EnableGRPCGateway = false
	e.ZapLoggerBuilder = embed.NewZapLoggerBuilder(newZapLogger(c.Logger, append(logging, fatalHook(c.OnFatal)...)...))
	return e, nil
}

// Client returns an etcd client that calls the server directly. It is closed with the server.
func (s *Server) Client() *clientv3.Client { return s.client }

// Run keeps the database below its quota, and must be called after Ready. It returns nil when ctx ends, ErrRemoved if the member
// was removed from its cluster, or another error if etcd stops by itself. It does not close the server.
func (s *Server) Run(ctx context.Context) error {
	check := time.NewTicker(spaceCheckEvery)
	defer check.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.etcd.Server.StoppingNotify(): // the stop may need Close to disconnect a stalled client
			return fmt.Errorf("run etcd: %w", s.whyStopped(ctx))
		case err := <-s.etcd.Err():
			return fmt.Errorf("run etcd: %w", err)
		case <-check.C:
			s.space.reclaimOrWarn(ctx)
		}
	}
}

// Close stops the server and waits until its files are closed. Planes that use its client must have stopped running.
// It is safe to call Close more than once.
func (s *Server) Close() {
	s.close.Do(func() {
		close(s.closed)
		// The client reports a normal close as a cancellation error, and returns no other.
		_ = s.client.Close()
		s.api.Stop()
		giveUp := time.AfterFunc(handOverTimeout, s.etcd.Server.HardStop)
		defer giveUp.Stop()
		s.etcd.Close()
		for _, t := range s.transports {
			t.CloseIdleConnections()
		}
	})
}
