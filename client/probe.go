package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// probe makes one try of a call that the node at index can serve without its peers. It
// returns nil if the call succeeded.
func (c *Client) probe(ctx context.Context, index uint32) *Error {
	ctx = withEndpoint(ctx, c.endpoints.urls[index])
	if _, err := try(ctx, probeTimeout, c.cluster.GetClock, &carillonv1.GetClockRequest{}); err != nil {
		return newError(err)
	}
	return nil
}

// probePrimary probes the first endpoint in the background if a probe is due, and
// switches back to it if it responds.
func (c *Client) probePrimary() {
	if !c.endpoints.probeIsDue(time.Now()) {
		return
	}
	c.closing.Lock()
	defer c.closing.Unlock()
	if c.closed.Err() != nil {
		return
	}
	c.probes.Go(func() {
		if failed := c.probe(c.closed, 0); failed == nil || !failed.shouldFailOver() {
			c.endpoints.goBack(time.Now())
		}
	})
}

var errUnresponsive = errors.New("the node has stopped responding")

// withFailureDetection wraps a long poll so that it fails as unavailable when the
// endpoint at index is found to be unresponsive.
func withFailureDetection[Req, Res any](c *Client, index uint32, call method[Req, Res]) method[Req, Res] {
	return func(ctx context.Context, req *connect.Request[Req]) (*connect.Response[Res], error) {
		ctx, end := context.WithCancelCause(ctx)
		var watch sync.WaitGroup
		defer watch.Wait()
		defer end(nil)
		watch.Go(func() { end(c.awaitUnresponsive(ctx, index)) })
		res, err := call(ctx, req)
		if err != nil && errors.Is(context.Cause(ctx), errUnresponsive) {
			return nil, connect.NewError(connect.CodeUnavailable, errUnresponsive)
		}
		return res, err
	}
}

// awaitUnresponsive blocks until ctx ends, or until the endpoint at index has
// responded neither to some other call nor to the probe that follows. The failed call
// alone proves too little: it may have been waiting for another node, or have had a
// short deadline.
func (c *Client) awaitUnresponsive(ctx context.Context, index uint32) error {
	for {
		select {
		case <-c.endpoints.nextSuspicion(index):
		case <-ctx.Done():
			return ctx.Err()
		}
		if failed := c.probe(ctx, index); failed != nil && !failed.fromServer && failed.shouldFailOver() && ctx.Err() == nil {
			return errUnresponsive
		}
	}
}
