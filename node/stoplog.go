package node

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
)

// expectedWhileStopping are the warnings that a node causes by stopping, or that its peers cause by stopping with it.
var expectedWhileStopping = []string{"shard no longer led here", "no connection to peer", "peer is suspect", "store lease lapsed",
	"this store is no longer the controller", "this node cannot reach a majority of the cluster; rejecting calls"}

// stopLog is a slog.Handler that turns the expected warnings of a graceful stop into debug records. Those are the ones above, failures
// of background work that would be retried, and all of etcd's, which reports each connection that it closes.
type stopLog struct {
	slog.Handler
	isStopping *atomic.Bool
	isEtcd     bool
}

func (h stopLog) Handle(ctx context.Context, r slog.Record) error {
	if r.Level == slog.LevelWarn && h.isStopping.Load() && h.isExpected(r.Message) {
		r.Level = slog.LevelDebug
		if !h.Enabled(ctx, r.Level) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, r)
}

func (h stopLog) isExpected(message string) bool {
	return h.isEtcd || slices.Contains(expectedWhileStopping, message) || strings.HasSuffix(message, "; will retry") ||
		strings.HasSuffix(message, "; retrying")
}

func (h stopLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	isEtcd := slices.ContainsFunc(attrs, slog.String("component", "etcd").Equal)
	return stopLog{h.Handler.WithAttrs(attrs), h.isStopping, h.isEtcd || isEtcd}
}

func (h stopLog) WithGroup(name string) slog.Handler {
	return stopLog{h.Handler.WithGroup(name), h.isStopping, h.isEtcd}
}
