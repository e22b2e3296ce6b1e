package transport

import (
	"context"
	"errors"
	"net/http"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/shard"
)

// isolatedHeader is "true" in the responses of a node that is cut off from its cluster. Clients then prefer another node.
const isolatedHeader = "Carillon-Isolated"

const (
	isolatedReason     = "this node cannot reach a majority of the cluster; use another node"
	isolatedRetryAfter = 100 * time.Millisecond
)

// whileConnected wraps a handler so that an isolated node rejects the call at once, and ends it if it is in flight.
func whileConnected(connected func() context.Context, facts *callspec.Call, handle call.Handler) call.Handler {
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		period := connected()
		if period.Done() == nil { // it never ends
			return handle(ctx, req)
		}
		defer markIfIsolated(period, call.From(ctx).Header)
		read, isRead := req.(staleRequest)
		if facts.ServedInIsolation || isRead && (read.GetStale() || read.GetMaxStaleness() != nil) {
			return handle(ctx, req)
		}
		if period.Err() != nil {
			return nil, &shard.Unavailable{Reason: isolatedReason, RetryAfter: isolatedRetryAfter}
		}
		inner, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(period, cancel)()
		res, err := handle(inner, req)
		if errors.Is(err, context.Canceled) && period.Err() != nil {
			return nil, &shard.Unavailable{Reason: isolatedReason, Ambiguous: true}
		}
		return res, err
	}
}

func markIfIsolated(connected context.Context, header http.Header) {
	if connected.Err() != nil {
		header.Set(isolatedHeader, "true")
	}
}
