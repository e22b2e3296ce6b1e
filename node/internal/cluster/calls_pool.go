package cluster

import (
	"context"
	"errors"
	"net"
	"net/http/httptrace"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/base/spans"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

const (
	// redialAfter is the pause between two connections to a peer.
	redialAfter = time.Second
	// Frames are not interleaved, so a call with a larger request, or a poll for more, would delay the others. It uses HTTP.
	maxRequestBytes = 256 << 10
	maxPollBytes    = 4 << 20
)

// callPool is the calling side. It connects to a peer in the background when it is first called. The zero value leaves all calls to HTTP
// until Run is called.
type callPool struct {
	mu    sync.Mutex
	links map[string]*link
	// connect starts a link. It is set while Run is running.
	connect func(addr string) *link
}

// Run lets the pool make connections with dial until ctx ends, and then closes them.
func (p *callPool) Run(ctx context.Context, dial func(ctx context.Context, addr string) (net.Conn, error)) {
	var running sync.WaitGroup
	defer running.Wait()
	p.reset(func(addr string) *link {
		l := newLink(ctx)
		running.Go(func() {
			defer p.forget(addr)
			defer l.end(nil)
			if conn, err := dial(ctx, addr); err == nil { // otherwise the calls over HTTP report the problem
				l.run(conn)
			}
			select {
			case <-time.After(redialAfter):
			case <-ctx.Done():
			}
		})
		return l
	})
	<-ctx.Done()
	p.reset(nil)
}

func (p *callPool) reset(connect func(addr string) *link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.links, p.connect = map[string]*link{}, connect
}

func (p *callPool) forget(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.links, addr)
}

// linkTo returns the link to a peer, or nil if the pool is not running.
func (p *callPool) linkTo(addr string) *link {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.links[addr] == nil && p.connect != nil {
		p.links[addr] = p.connect(addr)
	}
	return p.links[addr]
}

// Client returns a client for the node at addr that uses the pool where it can, and otherwise overHTTP.
func (p *callPool) Client(addr string, overHTTP clusterv1connect.NodeServiceClient) clusterv1connect.NodeServiceClient {
	return client{overHTTP, p, addr}
}

type client struct {
	clusterv1connect.NodeServiceClient
	pool *callPool
	addr string
}

func (c client) Propose(ctx context.Context, req *clusterv1.ProposeRequest) (*clusterv1.ProposeResponse, error) {
	if req.SizeVT() > maxRequestBytes || spans.Recording(ctx) { // a trace needs the headers
		return c.NodeServiceClient.Propose(ctx, req)
	}
	return unary(ctx, c.pool.linkTo(c.addr), kindPropose, req, c.NodeServiceClient.Propose)
}

func (c client) Poll(ctx context.Context, req *clusterv1.PollRequest) (*clusterv1.PollResponse, error) {
	if req.MaxBytes == 0 || req.MaxBytes > maxPollBytes {
		return c.NodeServiceClient.Poll(ctx, req)
	}
	return unary(ctx, c.pool.linkTo(c.addr), kindPoll, req, c.NodeServiceClient.Poll)
}

// unary makes a call on l or, if it cannot be sent there, over HTTP. It never sends a request twice.
func unary[Req, Res any](
	ctx context.Context, l *link, method kind, req *Req,
	overHTTP func(context.Context, *Req) (*Res, error),
) (*Res, error) {
	deadline, hasDeadline := ctx.Deadline()
	if l == nil || !hasDeadline || ctx.Err() != nil {
		return overHTTP(ctx, req)
	}
	body, err := codec.Proto{}.Marshal(req)
	if err != nil {
		return nil, err
	}
	response, err := l.call(ctx, frame{kind: method, argument: uint32(max(0, time.Until(deadline).Milliseconds())), body: body})
	if errors.Is(err, errNotSent) {
		return overHTTP(ctx, req)
	}
	if trace := httptrace.ContextClientTrace(ctx); trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{}) // tells the router that an error is ambiguous
	}
	switch {
	case err != nil:
		return nil, err
	case response.argument != 0:
		return nil, connect.NewError(connect.Code(response.argument), string(response.body)).WithRemote()
	}
	res := new(Res)
	if err := (codec.Proto{}).Unmarshal(response.body, res); err != nil {
		return nil, err
	}
	return res, nil
}
