package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// look asks the endpoint at index for what a node knows by itself, once. It is nil if that was told.
func (c *Client) look(ctx context.Context, index uint32) *Error {
	ctx = withEndpoint(ctx, c.endpoints.urls[index])
	if _, err := try(ctx, lookTimeout, c.cluster.GetClock, &carillonv1.GetClockRequest{}); err != nil {
		return newError(err)
	}
	return nil
}

// lookBack looks at the first endpoint if that is due, and returns to it if it answers. No call waits for that.
func (c *Client) lookBack() {
	if !c.endpoints.lookIsDue(time.Now()) {
		return
	}
	c.closing.Lock()
	defer c.closing.Unlock()
	if c.closed.Err() != nil {
		return
	}
	c.looks.Go(func() {
		if failed := c.look(c.closed, 0); failed == nil || !failed.elsewhere() {
			c.endpoints.goBack(time.Now())
		}
	})
}

var errSilent = errors.New("the node has fallen silent")

// watched is call, given up as unavailable when the endpoint at index is found silent.
func watched[Req, Res any](c *Client, index uint32, call method[Req, Res]) method[Req, Res] {
	return func(ctx context.Context, req *connect.Request[Req]) (*connect.Response[Res], error) {
		ctx, end := context.WithCancelCause(ctx)
		var watch sync.WaitGroup
		defer watch.Wait()
		defer end(nil)
		watch.Go(func() { end(c.silence(ctx, index)) })
		res, err := call(ctx, req)
		if err != nil && errors.Is(context.Cause(ctx), errSilent) {
			return nil, connect.NewError(connect.CodeUnavailable, errSilent)
		}
		return res, err
	}
}

// silence waits until ctx ends, or until the endpoint at index has answered neither a try nor the look after it. The try
// alone says too little: it may have waited for another node, or have had little time.
func (c *Client) silence(ctx context.Context, index uint32) error {
	for {
		select {
		case <-c.endpoints.doubted(index):
		case <-ctx.Done():
			return ctx.Err()
		}
		if failed := c.look(ctx, index); failed != nil && !failed.answered && ctx.Err() == nil {
			return errSilent
		}
	}
}
