package rpc

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/shard"
)

// isolatedHeader is "true" in the responses of a node that is cut off from its cluster. Clients then prefer another node.
const isolatedHeader = "Carillon-Isolated"

const (
	isolatedReason     = "this node cannot reach a majority of the cluster; use another node"
	isolatedRetryAfter = 100 * time.Millisecond
)

// servedInIsolation lists the calls that need no quorum. Stale reads need none either.
var servedInIsolation = map[protoreflect.Name]bool{
	"GetClock": true, "GetCluster": true, "PreviewSchedule": true, "WhoAmI": true, "ListWorkers": true, "GetThroughput": true,
	"VerifyCluster": true, // It reports the nodes that it cannot reach.
}

// whileConnected wraps a handler so that an isolated node rejects the call at once, and ends it if it is in flight.
func whileConnected[Req, Res any](
	connected func() context.Context, name protoreflect.Name, handle func(context.Context, *Req) (*Res, error),
) func(context.Context, *Req) (*Res, error) {
	if connected == nil {
		return handle
	}
	return func(ctx context.Context, req *Req) (*Res, error) {
		period := connected()
		defer callOf(ctx).markIfIsolated(period)
		read, isRead := any(req).(staleRequest)
		if servedInIsolation[name] || isRead && (read.GetStale() || read.GetMaxStaleness() != nil) {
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

func (c *call) markIfIsolated(connected context.Context) {
	if connected.Err() != nil {
		c.Header().Set(isolatedHeader, "true")
	}
}
