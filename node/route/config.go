package route

import (
	"context"
	"log/slog"
	"net/http"

	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Local gives access to this node's replicas and dispatcher. Its methods must be safe for concurrent use.
type Local interface {
	// Propose appends commands to the logs of their shards and waits for the results. It returns a new slice of outcomes in
	// the order of the commands, with the errors of package replica. An outcome that is unknown when ctx ends is
	// replica.ErrAmbiguous. With canWait, the commands may wait briefly to share a commit with other work.
	Propose(ctx context.Context, cmds []shard.Command, canWait bool) []shard.Outcome
	// Poll, Offers, Held and Release are the methods of dispatch.Dispatcher.
	Poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error)
	Offers(queues []string) []string
	Held(claimID string) (leases []*storagev1.Execution, shards []uint32, err error)
	Release(leases []*storagev1.Execution)
	// View is shard.Viewer's View on this node's own replica. It fails if the node has no replica of the shard, or one that
	// has never received its data.
	View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error
}

// proposeLocally is Local.Propose in a span of its own.
func proposeLocally(ctx context.Context, local Local, cmds []shard.Command, canWait bool) []shard.Outcome {
	return traced(ctx, "commit", trace.SpanKindInternal, cmds, func(ctx context.Context) []shard.Outcome {
		return local.Propose(ctx, cmds, canWait)
	})
}

// Config configures a Router. Scheme, WrapClient, IsStandby, Logger and Env are optional.
type Config struct {
	// Self is this node's store uuid.
	Self  string
	Local Local
	// Dial returns the address (host:port) of a store's cluster listener, or false if the store is unknown.
	Dial func(store string) (addr string, ok bool)
	// HTTP makes the calls. It should have a connect timeout.
	HTTP *http.Client
	// Scheme is the URL scheme. Default: "https". Tests use "http".
	Scheme string
	// WrapClient may replace the HTTP client for the node at addr with one that has a cheaper way to make some calls.
	WrapClient func(addr string, overHTTP clusterv1connect.NodeServiceClient) clusterv1connect.NodeServiceClient
	// Leader returns the store that this node believes leads the shard, or "" if it knows of none. It must be cheap.
	Leader func(shard uint32) (store string)
	// IsStandby reports whether a store cannot lead, so that its loss brings no election. It must not call the Router.
	IsStandby func(store string) bool
	Logger    *slog.Logger
	// Env replaces the system clock, goroutines and HTTP. Only the simulation sets it.
	Env Env
}

func (c Config) withDefaults() Config {
	if c.Scheme == "" {
		c.Scheme = "https"
	}
	if c.IsStandby == nil {
		c.IsStandby = func(string) bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Env == nil {
		c.Env = systemEnv{http: c.HTTP, scheme: c.Scheme}
	}
	return c
}
