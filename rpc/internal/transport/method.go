package transport

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// Method is one call of the API, as each protocol needs it.
type Method struct {
	newRequest func() proto.Message
	newConnect func(...connect.HandlerOption) http.Handler
	// call is the service's handler, which mount wraps. REST calls it directly.
	call call.Handler

	// The remaining fields are set by mount.

	procedure string
	schema    protoreflect.MethodDescriptor
	facts     *callspec.Call
	// connect serves Connect, gRPC and gRPC-web.
	connect http.Handler
	// maxBytes bounds the request's message.
	maxBytes int
	// report marks heartbeats and completions, for which memory is reserved.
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
	m.newConnect = func(opts ...connect.HandlerOption) http.Handler {
		return connect.NewUnaryHandlerSimple(m.procedure, func(ctx context.Context, req *Req) (*Res, error) {
			res, err := m.call(ctx, ReqMsg(req))
			typed, _ := res.(ResMsg)
			return typed, err
		}, opts...)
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
	m.report = rule.IsReport && schema.Input().Fields().ByName("wait") == nil // long polls could keep the whole reserve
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
	bounded, err := withEncodedBounds(schema.Input(), s.paged(facts, atLevel))
	if err != nil {
		return err
	}
	m.facts = facts
	guarded := withRetryKey(facts, withPayloadForms(guard.Wrap(rule, WithStaleness(bounded))))
	m.call = traced(s, observed(s, m.procedure, whileConnected(s.cfg.Connected, facts, guarded)))
	m.connect = m.newConnect(
		connect.WithSchema(schema),
		withMaxBytes(m.maxBytes),
		connect.WithCodec(BinaryCodec{}),
		connect.WithCodec(jsonCodec{name: "json"}),
		connect.WithCodec(jsonCodec{name: "json; charset=utf-8"}),
	)
	rt, err := newRoute(m)
	s.procedures[m.procedure], s.rest.routes = m, append(s.rest.routes, rt)
	return err
}
