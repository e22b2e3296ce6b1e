// Package fake is a fake Carillon server for testing the client library and the CLI.
// It serves the public API in process or over HTTP, can inject failures and lost
// responses, and can simulate a cluster of several nodes. It persists nothing,
// validates little and does not define how a real server behaves. To test a program
// that uses Carillon, use package clienttest, which runs a real server. The fake refuses
// sequences and workflows.
//
// The fake reads the time package's clock and starts no goroutines, so it works under
// testing/synctest.
package fake

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// Server is the fake server. It is an http.Handler, and its Do method lets a client
// use it directly as a transport. It is safe for concurrent use.
type Server struct {
	mux http.Handler

	mu         sync.Mutex
	calls      map[string]int
	before     func(ctx context.Context, call Call) error
	after      func(ctx context.Context, call Call) error
	jobs       map[name]*job
	executions []*execution
	queues     map[string]*carillonv1.Queue
	tenants    map[string]*carillonv1.Tenant
	rules      map[string]*carillonv1.PauseRule
	nodes      map[string]*fakeNode
	// purges holds the responses to purges, keyed by request id and execution ids.
	purges map[string]*carillonv1.Task
	// zoneChanges are the changes that ListZoneChanges returns.
	zoneChanges []*carillonv1.ZoneChange
	// virtual is the virtual clock's time, or zero if there is no virtual clock.
	virtual time.Time
	fencing uint64
	// changed is closed and replaced to wake waiting claims when an execution may have become ready.
	changed chan struct{}
}

// Call describes one call that the server received.
type Call struct {
	// Method is the rpc's name: "CreateJob".
	Method string
	// N counts the calls of the method from 1.
	N int
	// Request is the request's message.
	Request any
}

type name struct{ tenant, id string }

// NewServer makes an empty server.
func NewServer() *Server {
	s := &Server{
		calls: make(map[string]int), jobs: make(map[name]*job), queues: make(map[string]*carillonv1.Queue),
		tenants: make(map[string]*carillonv1.Tenant), rules: make(map[string]*carillonv1.PauseRule), nodes: make(map[string]*fakeNode), changed: make(chan struct{}),
		purges: make(map[string]*carillonv1.Task),
	}
	mux := http.NewServeMux()
	server := connect.NewServer(s.intercept)
	carillonv1connect.RegisterJobServiceHandler(server, jobService{s})
	carillonv1connect.RegisterWorkerServiceHandler(server, workerService{s})
	carillonv1connect.RegisterExecutionServiceHandler(server, executionService{Server: s})
	carillonv1connect.RegisterQueueServiceHandler(server, queueService{s})
	carillonv1connect.RegisterTenantServiceHandler(server, tenantService{s})
	carillonv1connect.RegisterPauseServiceHandler(server, pauseService{s})
	carillonv1connect.RegisterClusterServiceHandler(server, clusterService{s})
	carillonv1connect.RegisterScheduleServiceHandler(server, scheduleService{s})
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(0))
	s.mux = mux
	return s
}

// Before registers f to run before every call. If f returns an error, the call fails with it and has no effect.
func (s *Server) Before(f func(context.Context, Call) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before = f
}

// After registers f to run after every successful call. If f returns an error, it replaces the response.
func (s *Server) After(f func(context.Context, Call) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.after = f
}

// Calls returns the number of times that method was called.
func (s *Server) Calls(method string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[method]
}

// ServeHTTP serves Connect, gRPC and gRPC-web.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.mux.ServeHTTP(w, r) }

// Do serves a client's request in the caller's goroutine.
func (s *Server) Do(req *http.Request) (*http.Response, error) {
	in := req.Clone(req.Context())
	in.RequestURI, in.RemoteAddr = req.URL.RequestURI(), "127.0.0.1:1"
	in.Proto, in.ProtoMajor, in.ProtoMinor = "HTTP/2.0", 2, 0
	if in.Body == nil {
		in.Body = http.NoBody
	}
	out := httptest.NewRecorder()
	s.mux.ServeHTTP(out, in)
	if err := in.Body.Close(); err != nil {
		return nil, fmt.Errorf("close request: %w", err)
	}
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	res := out.Result()
	res.Request = req
	return res, nil
}

func (s *Server) intercept(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		method := spec.Procedure[strings.LastIndexByte(spec.Procedure, '/')+1:]
		return next(ctx, spec, &hookedStream{ServerStream: stream, ctx: ctx, server: s, call: Call{Method: method}})
	}
}

// hookedStream runs the hooks of one call.
type hookedStream struct {
	connect.ServerStream
	ctx    context.Context
	server *Server
	call   Call
	after  func(context.Context, Call) error
}

func (h *hookedStream) Receive(req any) error {
	if err := cmp.Or(h.ServerStream.Receive(req), h.ctx.Err()); err != nil {
		return err
	}
	s := h.server
	s.mu.Lock()
	s.calls[h.call.Method]++
	h.call.Request, h.call.N, h.after = req, s.calls[h.call.Method], s.after
	before := s.before
	s.mu.Unlock()
	if before == nil {
		return nil
	}
	return before(h.ctx, h.call)
}

func (h *hookedStream) Send(res any) error {
	if h.after != nil {
		if lost := h.after(h.ctx, h.call); lost != nil {
			return lost
		}
	}
	return h.ServerStream.Send(res)
}

// Fail builds an error in the form that the server returns.
func Fail(code connect.Code, message string, details ...proto.Message) error {
	err := connect.Errorf(code, "%s", message)
	for _, d := range details {
		detail, derr := connectproto.NewErrorDetail(d)
		if derr != nil {
			panic(derr)
		}
		err = err.WithDetail(detail)
	}
	return err
}

// orDefault returns the tenant or queue name s, or "default" if it is empty.
func orDefault(s string) string {
	if s == "" {
		return "default"
	}
	return s
}
