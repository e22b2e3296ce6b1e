package transport

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectinprocess"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/internal/base/spans"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/shard"
)

// InProcess carries the calls of the console and the connectors. They are authenticated, limited, counted and traced like those from the
// network, with the call's headers and the access.Origin in its context. It is safe for concurrent use.
type InProcess struct {
	connect.Transport
	server     *Server
	closed     context.Context
	markClosed context.CancelFunc
	// running is read-locked by each call. A caller whose context ends does not wait for its call.
	running sync.RWMutex
}

// NewInProcess returns a transport for the calls of s.
func NewInProcess(s *Server) *InProcess {
	p, calls := &InProcess{server: s}, connect.NewServer()
	for spec := range s.calls.Specs() {
		calls.Register(connect.Method{Spec: spec, Handler: p.serve})
	}
	p.Transport = connectinprocess.New(calls, connectinprocess.WithCopyFunc(copyEncoded))
	p.closed, p.markClosed = context.WithCancel(context.Background())
	return p
}

// Close cancels the running calls and waits for them. Later calls fail as unavailable.
func (p *InProcess) Close() {
	p.markClosed()
	p.running.Lock()
	defer p.running.Unlock()
}

// copyEncoded copies a message by way of its encoding. The server receives the bytes, so that it can limit them before it decodes them.
func copyEncoded(dst, src any) (err error) {
	if request, ok := dst.(*[]byte); ok {
		*request, err = codec.Proto{}.Marshal(src)
		return err
	}
	response, err := appendResponse(nil, src.(proto.Message))
	if err != nil {
		return err
	}
	return codec.Proto{}.Unmarshal(response, dst)
}

func (p *InProcess) serve(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
	p.running.RLock()
	defer p.running.RUnlock()
	if p.closed.Err() != nil {
		return asAPIError(&shard.Unavailable{Reason: "the node is stopping", RetryAfter: time.Second})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.closed, cancel)()

	s, m, origin, start := p.server, p.server.procedures[spec.Procedure], access.OriginOf(ctx), time.Now()
	info, _ := connect.CallInfoForServerContext(ctx)
	r := &http.Request{Header: maps.Collect(info.RequestHeader().All()), RemoteAddr: origin.Address, TLS: origin.TLS}
	spans.Inject(ctx, r.Header)
	c := newExchange(new(httpserver.Transfer), r, http.Header{}) // no bytes are transferred, so the caller is never too slow
	r, end := s.startCall(c, s.begin(c, r.WithContext(ctx)), m, nil)
	defer end()
	defer c.body.release()
	defer c.page.release()

	res, err := p.call(r.Context(), c, m, stream)
	for name, values := range c.Header() {
		info.ResponseHeader().SetValues(name, values)
	}
	if err != nil {
		apiErr, _ := apierror.From(err)
		c.refusal = apiErr.Code()
		s.countRefusal(c, start)
		return apiErr
	}
	err = cmp.Or(stream.Send(res), ctx.Err())
	if err != nil && c.call.Undelivered != nil {
		c.call.Undelivered()
	}
	return err
}

// call authenticates the caller, receives its request within the limits, and runs the handler.
func (p *InProcess) call(ctx context.Context, c *exchange, m *Method, stream connect.ServerStream) (proto.Message, error) {
	if err := p.server.authenticate(c); err != nil {
		return nil, err
	}
	var data []byte
	if err := stream.Receive(&data); err != nil {
		return nil, err
	}
	if err := m.checkSize(int64(len(data))); err != nil {
		return nil, err
	}
	if err := c.body.add(len(data)); err != nil {
		return nil, err
	}
	req := m.newRequest()
	if err := (BinaryCodec{}).Unmarshal(data, req); err != nil {
		refusal, _ := errors.AsType[*connect.Error](err)
		return nil, cmp.Or(refusal, connect.Errorf(connect.CodeInvalidArgument, "unmarshal message: %v", err))
	}
	return m.call(ctx, req)
}
