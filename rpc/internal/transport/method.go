package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// Method is one call of the API, as each protocol needs it.
type Method struct {
	newRequest func() proto.Message
	// call is the service's handler, which mount wraps. REST calls it directly.
	call call.Handler

	// The remaining fields are set by mount.

	procedure string
	schema    protoreflect.MethodDescriptor
	facts     *callspec.Call
	// nested is the handler for [Server.Nested].
	nested call.Handler
	// connect serves Connect, gRPC and gRPC-web.
	connect http.Handler
	// maxBytes bounds the request's message.
	maxBytes int
	// report marks heartbeats, completions and the version check that precedes them, for which memory is reserved.
	report bool
	// hintsLeader marks the calls of producers and workers. Other callers, such as a backup, gain nothing from moving to the leader.
	hintsLeader bool
}

// message is a pointer to a generated message.
type message[T any] interface {
	*T
	proto.Message
}

// Unary makes a method of a service's handler.
func Unary[Req, Res any, ReqMsg message[Req], ResMsg message[Res]](handle func(context.Context, *Req) (*Res, error)) *Method {
	m := &Method{newRequest: func() proto.Message { return ReqMsg(new(Req)) }}
	m.call = func(ctx context.Context, req proto.Message) (proto.Message, error) {
		res, err := handle(ctx, req.(ReqMsg))
		if err != nil {
			return nil, err
		}
		return ResMsg(res), nil
	}
	return m
}

// mount applies to m the facts that its call declares in the proto files, and serves it over every protocol.
func (s *Server) mount(m *Method, schema protoreflect.MethodDescriptor) error {
	rule, err := guard.NewRule(schema)
	if err != nil {
		return err
	}
	facts, name, handle := rule.Facts, string(schema.Name()), m.call
	m.schema, m.procedure = schema, fmt.Sprintf("/%s/%s", schema.Parent().FullName(), name)
	isLongPoll := schema.Input().Fields().ByName("wait") != nil // those could keep the whole reserve
	m.report = rule.IsReport && !isLongPoll || rule.IsVersionCheck
	m.hintsLeader = slices.Contains([]protoreflect.Name{"JobService", "WorkerService", "ExchangeService", "JournalService"}, schema.Parent().Name())
	m.maxBytes = cmp.Or(facts.MaxRequestBytes, s.cfg.MaxPayloadBytes*3/2+1<<20)
	if facts.Batch {
		m.maxBytes = limits.MaxBatchBytes
	}
	atLevel := func(ctx context.Context, req proto.Message) (proto.Message, error) {
		if err := s.cfg.RequireLevel(ctx, facts.Level, name); err != nil {
			return nil, err
		}
		return handle(ctx, req)
	}
	m.facts, m.nested = facts, withPayloadForms(guard.Wrap(rule, WithStaleness(atLevel)))
	guarded := withRetryKey(facts, withPayloadForms(guard.Wrap(rule, WithStaleness(s.paged(facts, atLevel)))))
	m.call = traced(s, observed(s, m.procedure, whileConnected(s.cfg.Connected, facts, guarded)))
	spec := connect.Spec{StreamType: connect.StreamTypeUnary, Schema: schema, Procedure: m.procedure}
	s.calls.Register(connect.Method{Spec: spec, Handler: m.serve})
	rt, err := newRoute(m)
	s.procedures[m.procedure], s.rest.routes = m, append(s.rest.routes, rt)
	return err
}

// serve serves a Connect, gRPC or gRPC-Web call.
func (m *Method) serve(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
	req := m.newRequest()
	if err := stream.Receive(req); err != nil {
		if refusal, ok := errors.AsType[*connect.Error](errors.Unwrap(err)); ok { // Connect's wrapper lacks its details
			return refusal
		}
		return err
	}
	if err := ctx.Err(); err != nil {
		return asAPIError(err)
	}
	res, err := m.call(ctx, req)
	if err != nil {
		return err
	}
	return stream.Send(res)
}

// checkSize rejects a message that is too large for the call.
func (m *Method) checkSize(size int64) error {
	if size > int64(m.maxBytes) {
		return apierror.InvalidField("", "the message has %d bytes; at most %d are allowed", size, m.maxBytes)
	}
	return nil
}

// procedures maps Connect and gRPC paths to methods.
type procedures map[string]*Method

// Handle implements connecthttp.ServeMux. It ignores the handlers for unknown methods, whose error comes from rest.notFound.
func (p procedures) Handle(path string, handler http.Handler) {
	if m := p[path]; m != nil {
		m.connect = handler
	}
}

// withErrorHeaders is an interceptor that adds the headers that accompany a call's error.
func withErrorHeaders(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		err := next(ctx, spec, stream)
		if apiErr, ok := errors.AsType[*connect.Error](err); ok {
			info, _ := connect.CallInfoForServerContext(ctx)
			metadata := info.ResponseTrailer()
			if info.Protocol == connect.ProtocolNameConnect {
				metadata = info.ResponseHeader()
			}
			if name, value := apierror.Header(apiErr); name != "" {
				metadata.Set(name, value)
			}
		}
		return err
	}
}
