// Package node runs one process of Carillon. It has the configuration, wires the parts together, and starts and stops them in order.
// `carillon serve` and clienttest call Run. The parts themselves are in the packages below it; docs/internals/architecture.md lists them.
//
// Every goroutine belongs to one of the node's two groups, or to a part's Run method. The first error stops all of them, because a
// node must not serve with a part missing. Storage is closed only after they have returned.
//
// Apart from Run and the Config fields that the manual shows, the package is not stable.
package node

import (
	"context"
	"errors"
	"log/slog"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/membership"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/internal/web"
	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/route"
)

// handOverTimeout limits the transfer of leaderships when a node stops.
const handOverTimeout = 5 * time.Second

// Node is one running process of a cluster. It owns the parts and their order of starting and stopping.
type Node struct {
	cfg        Config
	secrets    secretFiles
	logger     *slog.Logger
	started    time.Time
	zones      *observe.TimeZones
	terminator *datadir.Terminator
	// work has the goroutines that stop first. links has those that respond to peers, which stop afterwards.
	work, links *loop.Group
	// isStopping is set once the node has been asked to stop, but not if a part has failed.
	isStopping *atomic.Bool
	// reopening ends, with a reopenRequest as its cause, when the node must close and open again.
	reopening     context.Context
	requestReopen context.CancelCauseFunc

	// These are set by bind, which writes nothing to the data directory.
	web     *web.Server
	dir     *datadir.Dir
	lineage *lineage.Tracker
	// known are the stores that the directory knew of before this start.
	known []control.StoreRecord
	// controlCopy is the directory's copy of the control plane before this start. It is nil unless the cluster has regions.
	controlCopy *failover.ControlCopy
	// unregistered describes the restored shards that the directory brings into its cluster.
	unregistered hosted.Unregistered

	local    *hosted.Shards
	peers    *cluster.Peers
	disk     *membership.DiskGuard
	member   *membership.Member
	identity identityParts
	failover failoverParts
	// keys is the encryption of the store, and tls that of the API.
	keys datadir.Encryption
	tls  apiTLS
	// profiles is nil without Config.PprofListen.
	profiles *web.Profiles
	// peerCalls serves the membership and administration calls of other nodes.
	peerCalls route.Member
	// network is opened only if the node is clustered.
	network *cluster.Network
	// live holds the services from the moment they run.
	live *atomic.Pointer[services]
}

// Run runs a node until ctx ends, and then stops it gracefully. A failover closes the node and opens it again on the way.
func Run(ctx context.Context, cfg Config) error {
	secrets := newSecretFiles(cfg)
	for {
		if reopen, err := runOnce(ctx, cfg, secrets); err != nil || !reopen || ctx.Err() != nil {
			return err
		}
	}
}

func runOnce(ctx context.Context, cfg Config, secrets secretFiles) (reopen bool, err error) {
	n, err := newNode(cfg, secrets)
	if err != nil {
		return false, err
	}
	defer func() { err = datadir.ExplainError(errors.Join(err, n.close()), cfg.remedy()) }()
	if err := n.bind(); err != nil {
		return false, err
	}
	err = n.run(ctx)
	if request, ok := context.Cause(n.reopening).(reopenRequest); ok {
		return true, errors.Join(err, request())
	}
	return false, err
}

// reopenRequest is what must be done between stopping the node and closing its directory.
type reopenRequest func() error

func (reopenRequest) Error() string { return "the node is reopening" }

// reopen implements failover.Config.Reopen.
func (n *Node) reopen(stopped func() error) { n.requestReopen(reopenRequest(stopped)) }

// newNode validates cfg and returns a node that has opened nothing yet.
func newNode(cfg Config, secrets secretFiles) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	zones, err := observe.LoadTimeZones(cfg.TZData, cfg.Logger)
	if err != nil {
		return nil, err
	}
	reopening, requestReopen := context.WithCancelCause(context.Background())
	isStopping := new(atomic.Bool)
	cfg.Logger = slog.New(stopLog{Handler: cfg.Logger.Handler(), isStopping: isStopping})
	return &Node{
		reopening: reopening, requestReopen: requestReopen, secrets: secrets, isStopping: isStopping,
		cfg: cfg, logger: cfg.Logger, started: time.Now(), zones: zones, work: loop.NewGroup(), links: loop.NewGroup(),
		terminator: &datadir.Terminator{Logger: cfg.Logger, Exit: cfg.exit(), Remedy: cfg.remedy()},
		local:      &hosted.Shards{}, live: new(atomic.Pointer[services]),
	}, nil
}

// run starts the node and serves until ctx ends or a part fails. It then stops in reverse order: it refuses new calls while it hands
// its leaderships over, then stops proposing entries, and finally stops responding to peers.
func (n *Node) run(ctx context.Context) error {
	serving, stopServing := n.afterConnectors(ctx)
	defer stopServing()
	for _, cause := range []context.Context{n.work.Context(), n.links.Context(), n.reopening} {
		stop := context.AfterFunc(cause, stopServing) // a failed part or a failover stops the node
		defer stop()
	}
	front := new(errgroup.Group)
	front.Go(func() error {
		defer stopServing()
		return n.web.Serve(serving, guarded(n.web, &n.cfg, n.enforces), n.cfg.ShutdownTimeout/2)
	})
	n.work.Start("data directory "+n.dir.String(), n.disk.AwaitRefusal)
	if n.profiles != nil {
		n.links.Start("profiles", n.profiles.Serve)
	}
	if n.cfg.clustered() {
		n.network.Start(n.work, n.links)
	}
	s, err := n.open(serving)
	switch {
	case err == nil:
		n.serve(serving, s)
	case serving.Err() != nil:
		err = nil // it was asked to stop during the start, or a part has failed and reports why
		fallthrough
	default:
		stopServing()
	}
	<-serving.Done()
	n.isStopping.Store(ctx.Err() != nil)
	defer time.AfterFunc(2*n.cfg.ShutdownTimeout, n.reportStuckStop).Stop()
	n.handOver() // not later: connections take a second to close, and jobs that fall due here would wait for that
	err = errors.Join(err, front.Wait())
	n.flushArchive(lastFlushTimeout)
	err = errors.Join(err, n.work.Stop())
	n.member.StopEtcd() // the streams of other members would otherwise never end
	err = errors.Join(err, n.links.Stop())
	n.logger.Info("stopped")
	return err
}

// reportStuckStop logs the stacks that show which part of the node has ignored the request to stop.
func (n *Node) reportStuckStop() {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // a Builder does not fail
	n.logger.Error("the node has not stopped in time; it is safe to kill it", "goroutines", stacks.String())
}

// handOver transfers the leaderships to other nodes before this one stops. It gives up when none is left, as when all stop together.
func (n *Node) handOver() {
	if !n.cfg.clustered() || n.live.Load() == nil || n.reopening.Err() != nil {
		return
	}
	n.flushArchive(handOverFlushTimeout) // if all nodes are stopping, there is no quorum to prove the recovery point later
	ctx, cancel := context.WithTimeout(context.Background(), min(handOverTimeout, n.cfg.ShutdownTimeout/3))
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		defer cancel()
		_ = loop.Until(ctx, func() bool { // it fails only when the transfer has ended
			return !slices.ContainsFunc(n.peers.HomeStatus(), func(p peer.PeerStatus) bool { return p.Connected && !p.Suspect })
		})
	})
	if err := n.local.Host.TransferAll(ctx); err != nil && !errors.Is(err, context.Canceled) {
		n.logger.Warn("not every leadership could be handed over", "error", err)
	}
}

// close releases whatever the start has acquired, in reverse order.
func (n *Node) close() error {
	n.work.Cancel()
	n.links.Cancel()
	var errs []error
	if n.member != nil {
		n.member.Close()
	}
	if n.network != nil {
		errs = append(errs, n.network.Close())
	}
	if n.local.Engine != nil {
		errs = append(errs, n.local.Engine.Close())
	}
	if n.dir != nil {
		errs = append(errs, n.dir.Close())
	}
	if n.profiles != nil {
		n.profiles.Close()
	}
	if n.web != nil {
		_ = n.web.Listener().Close() // it is closed already unless the start failed
	}
	return errors.Join(errs...)
}
