package client

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// minRevision is the API revision of version 0.6.0. From then on, a server refuses the fields that it does not know. An older one
// ignores them, but a job without its unique key is a different job, and a list without its filter is a different list.
const minRevision = 6

// ErrServerTooOld means that every node that responds is older than version 0.6.0, so that the request was not sent. It also matches
// [ErrFailedPrecondition]. Workers, consumers and relays keep trying until the server is upgraded.
var ErrServerTooOld = fmt.Errorf("the server is too old: %w", ErrFailedPrecondition)

// worksWithAnyServer reports whether operators need a call during an upgrade, or from a node that serves nothing but a failover.
func worksWithAnyServer(call *callspec.Call) bool {
	return call.Service == "ClusterService" || call.Service == "RegionService"
}

func notSent(err error) *Error {
	failed, ok := err.(*Error)
	if !ok {
		failed = newError(err)
	}
	failed.NotApplied = true
	return failed
}

// route returns the endpoint for a try: the worker's home or the one in use or, if that is too
// old, another that is not. With an error, it returns the former.
func (c *Client) route(ctx context.Context, call *callspec.Call, tries int) (uint32, *Error) {
	at := c.directory.Route(ctx)
	if c.revisions[at].HasPassed() || worksWithAnyServer(call) {
		return at, nil
	}
	check := func(ctx context.Context, index uint32, limit time.Duration) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return c.revisions[index].Check(ctx)
	}
	hasPassed, err := transport.Watch(ctx, c.monitors[at], func(ctx context.Context) (bool, error) { return check(ctx, at, tryTimeout) })
	if err != nil {
		return at, notSent(err)
	}
	if hasPassed {
		return at, nil
	}
	others := c.endpoints.After(at)
	for i := range others {
		other := others[(i+tries-1)%len(others)] // a retry starts with the next one
		if hasPassed, _ := check(ctx, other, majorityTimeout); hasPassed {
			return other, nil
		}
	}
	return at, &Error{
		Code: connect.CodeFailedPrecondition, NotApplied: true, kind: ErrServerTooOld,
		Message: "the server is older than 0.6.0, and must be upgraded first",
	}
}

// checkRevision asks a node whether it has minRevision.
func (c *Client) checkRevision(ctx context.Context, index uint32) (bool, error) {
	ctx = transport.WithEndpoint(ctx, c.endpoints.URLs[index])
	res, failed := try(ctx, tryTimeout, c.cluster.GetClock, &carillonv1.GetClockRequest{})
	if failed != nil {
		return false, failed
	}
	return res.message.GetApiRevision() >= minRevision, nil
}
