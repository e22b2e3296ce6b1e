package sim

import (
	"context"
	"errors"
	"net/http/httptrace"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/node/route"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

var (
	errRefused = errors.New("connection refused")
	errReset   = errors.New("connection reset by peer")
)

// exchange is one request and its response, from a worker to a node or between two nodes. The contexts of the code that serves
// the request carry it.
type exchange struct {
	// parent is the request on whose behalf this one was sent, or nil.
	parent *exchange
	// over is set when the caller no longer waits for the response.
	over bool
	// waitingSince is when the node first waited for a shard to report the leases of the claim, or 0.
	waitingSince int64
}

type exchangeKey struct{}

func (x *exchange) context() context.Context {
	return context.WithValue(context.Background(), exchangeKey{}, x)
}

func exchangeOf(ctx context.Context) *exchange {
	x, _ := ctx.Value(exchangeKey{}).(*exchange)
	return x
}

// abandoned reports whether any caller on the way back to the worker has stopped waiting.
func (x *exchange) abandoned() bool { return x != nil && (x.over || x.parent.abandoned()) }

// nodeClient calls another node's route service over the simulated network. The embedded client is nil: commands and claims
// use only the methods below.
type nodeClient struct {
	clusterv1connect.NodeServiceClient
	from  *node
	store string
}

type nodeService = clusterv1connect.NodeServiceHandler

func (cl *nodeClient) Propose(ctx context.Context, req *clusterv1.ProposeRequest) (*clusterv1.ProposeResponse, error) {
	cl.from.c.count(CommandForwarded)
	return invoke(ctx, cl, req, nodeService.Propose)
}

func (cl *nodeClient) Poll(ctx context.Context, req *clusterv1.PollRequest) (*clusterv1.PollResponse, error) {
	if req.WaitMs > 0 {
		cl.from.c.count(waitedAtHome)
	}
	return invoke(ctx, cl, req, nodeService.Poll)
}

func (cl *nodeClient) Held(ctx context.Context, req *clusterv1.HeldRequest) (*clusterv1.HeldResponse, error) {
	return invoke(ctx, cl, req, nodeService.Held)
}

func (cl *nodeClient) Release(ctx context.Context, req *clusterv1.ReleaseRequest) (*clusterv1.ReleaseResponse, error) {
	cl.from.c.count(ReleaseForwarded)
	return invoke(ctx, cl, req, nodeService.Release)
}

// message is a pointer to a protobuf message.
type message[T any] interface {
	*T
	proto.Message
}

// reencode returns msg as another node would decode it.
func reencode[T any, Ptr message[T]](c *cluster, msg *T) *T {
	decoded := new(T)
	b, err := codec.Append(nil, Ptr(msg))
	if err == nil {
		err = codec.Unmarshal(b, Ptr(decoded))
	}
	if err != nil {
		c.fail("encode %T: %w", msg, err)
	}
	return decoded
}

// invoke makes one call from the running task. The handler runs as a task on the other node, with its own deadline, and may
// outlive the call.
func invoke[Req, Res any, ReqPtr message[Req], ResPtr message[Res]](
	ctx context.Context, cl *nodeClient, req *Req,
	method func(nodeService, context.Context, *Req) (*Res, error),
) (*Res, error) {
	from, c := cl.from, cl.from.c
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	to := c.byStore(cl.store)
	if to == nil || !to.up() {
		return nil, errRefused
	}
	httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})

	x := &exchange{parent: exchangeOf(ctx)}
	defer func() { x.over = true }()
	var res *Res
	var failure error
	reset := func() { failure = errReset }
	deadline, _ := ctx.Deadline()
	timeout, life, req := deadline.Sub(env{from}.Now()), to.life, reencode[Req, ReqPtr](c, req)
	c.net.transmit(from, to, reset, func() {
		to.serve(from, x, timeout, func(ctx context.Context) {
			out, err := method(to.routing.service, ctx, req)
			if err == nil {
				out = reencode[Res, ResPtr](c, out)
			} else {
				err = connect.NewError(connect.CodeOf(err), err.Error()).WithRemote()
			}
			c.net.transmit(to, from, reset, func() { res, failure = out, err })
		})
	})
	path := from.paths.Path(to.name)
	from.await(func() bool {
		if res == nil && (to.life != life && c.net.open(to, from) || !slices.Equal(path, from.paths.Path(to.name))) {
			reset()
		}
		return res != nil || failure != nil || ctx.Err() != nil
	})
	switch {
	case res != nil:
		return res, nil
	case failure != nil:
		return nil, failure
	}
	return nil, ctx.Err()
}

// serve runs a handler as an HTTP server would: its context ends when the caller is seen to be gone, and the leases in a
// response to such a caller are released.
func (n *node) serve(caller *node, x *exchange, timeout time.Duration, handle func(context.Context)) {
	n.spawn(func() {
		connected, hangUp := context.WithCancel(x.context())
		defer hangUp()
		defer n.when(func() bool { return x.over && n.c.net.open(caller, n) }, hangUp, nil).cancel()
		ctx, cancel := env{n}.WithTimeout(connected, timeout)
		defer cancel()
		ctx, undelivered := route.TrackDelivery(ctx)
		if handle(ctx); connected.Err() != nil {
			undelivered()
		}
	})
}

// transmit carries a request or a response. It may be delayed, held up by a partition or a pause, or lost. A loss is either
// silent or breaks the connection, in which case reset is called.
func (w *network) transmit(from, to *node, reset, arrive func()) {
	c := from.c
	if c.chance(80) {
		c.count(Dropped)
		if c.rng.IntN(4) > 0 {
			c.after(c.between(100, 2*millisecond), reset)
		}
		return
	}
	var attempt func()
	attempt = func() {
		switch {
		case w.open(from, to):
			arrive()
		case c.chance(4):
			c.count(Dropped)
		default:
			to.after(c.between(50*millisecond, 200*millisecond), attempt)
		}
	}
	to.after(c.latency()+distance(from, to), attempt)
}
