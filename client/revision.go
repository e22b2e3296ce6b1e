package client

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client/internal/failover"
	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/api/warning"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A server silently ignores the fields that it does not know, but a job without its
// unique key is a different job, and a list without its filter is a different list. The
// nodes of a cluster differ during an upgrade, so every try is checked against its node.

// tooOldError is the cause of a call's error if no node would understand its request.
type tooOldError struct {
	need callspec.Need
	// have is the highest revision among the nodes that responded.
	have uint32
}

func (e tooOldError) Error() string {
	return fmt.Sprintf("the server is too old to support %s (it has API revision %d, and this needs %d); upgrade the server first",
		e.need.Field, e.have, e.need.Revision)
}

func tooOld(need callspec.Need, have uint32) *Error {
	return notSent(rpcerror.Wrap(connect.CodeFailedPrecondition, tooOldError{need, have}))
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
// old for req, another that is not. With an error, it returns the former.
func (c *Client) route(ctx context.Context, facts *callspec.Call, req proto.Message, tries int) (uint32, *Error) {
	at := c.directory.Route(ctx)
	need := facts.Needs(req, c.revisions[at].Known())
	if need.Revision == 0 {
		return at, nil
	}
	refresh := func(ctx context.Context, index uint32, limit time.Duration) (uint32, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return c.revisions[index].Refresh(ctx)
	}
	have, err := failover.Watch(ctx, c.monitors[at], func(ctx context.Context) (uint32, error) { return refresh(ctx, at, tryTimeout) })
	if err != nil {
		return at, notSent(err)
	}
	if have >= need.Revision {
		return at, nil
	}
	others := c.endpoints.After(at)
	for i := range others {
		other := others[(i+tries-1)%len(others)]       // a retry starts with the next one
		its, _ := refresh(ctx, other, majorityTimeout) // 0 if it does not respond
		if have = max(have, its); have >= need.Revision {
			return other, nil
		}
	}
	return at, tooOld(need, have)
}

func (c *Client) fetchRevision(ctx context.Context, index uint32) (uint32, error) {
	res, failed := try(transport.WithEndpoint(ctx, c.endpoints.URLs[index]), tryTimeout, c.cluster.GetClock, &carillonv1.GetClockRequest{})
	if failed != nil {
		return 0, failed
	}
	// Before servers reported a revision, it was equal to their level. The first sent neither.
	level, _ := strconv.ParseUint(res.header.Get(warning.FeaturesHeader), 10, 32)
	return cmp.Or(res.message.GetApiRevision(), uint32(level), 1), nil
}
