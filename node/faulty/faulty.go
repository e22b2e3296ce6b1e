// Package faulty runs a real node in memory behind a transport that counts calls and injects faults. The tests of the Go client and
// of the commands use it. It is not stable: to test a program that uses Carillon, use client/clienttest.
//
// The node opens no socket and reads only the time package's clock, so it runs under testing/synctest. A Server is safe for
// concurrent use.
package faulty

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/node"
	"github.com/carillon-scheduler/carillon/node/testnode"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

const contentType = "application/proto"

// Server is a node with one shard. It is an http.Handler, and a transport for client.WithTransport that serves every host.
type Server struct {
	t    testing.TB
	node http.Handler

	mu            sync.Mutex
	calls         map[string]int
	before, after Hook
}

// Call is a call of Carillon's API in Connect's binary protocol. Other requests, such as health checks, go straight to the node.
type Call struct {
	// Method is the call's name, such as "CreateJob". N counts the calls of that method from 1.
	Method string
	N      int
	// Host is the host to which the client has sent the call.
	Host    string
	Request proto.Message
	// Response is set for the hook of After, which may change it.
	Response proto.Message
}

// A Hook runs in the goroutine of a call, which it may delay. It returns nil to let the call continue, or the result of Fail or Reply.
type Hook func(context.Context, Call) error

// Start starts a node, which stops when the test ends. The options may change its configuration.
func Start(t testing.TB, options ...func(*node.Config)) *Server {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.InMemory, cfg.Shards, cfg.VerifyEvery = true, 1, 0
	cfg.CacheBytes, cfg.MemTableBytes, cfg.RowCacheBytes = 8<<20, 4<<20, 8<<20
	cfg.Listener, cfg.ClockSources = testnet.Listen(), timePackage{}
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	for _, option := range options {
		option(&cfg)
	}
	running := testnode.Start(t, func(ctx context.Context, ready func(*node.Running)) error {
		cfg.Ready = ready
		return node.Run(ctx, cfg)
	}).AwaitReady()
	return &Server{t: t, node: running.Handler, calls: map[string]int{}}
}

// timePackage implements clock.Sources without the boot clock, which testing/synctest does not replace.
type timePackage struct{}

func (timePackage) Wall() int64 { return time.Now().UnixNano() }
func (timePackage) Boot() int64 { return time.Now().UnixNano() }

// Before sets the hook that runs before the node gets a call. If it returns an error, the call has no effect. Nil removes the hook.
func (s *Server) Before(hook Hook) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before = hook
}

// After sets the hook that runs when the node has served a call successfully. If it returns an error, the node's response is lost.
func (s *Server) After(hook Hook) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.after = hook
}

// Calls returns how often a method has been called, including the calls that a hook has failed.
func (s *Server) Calls(method string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[method]
}

// Fail returns an error in the form in which a node reports it.
func Fail(code connect.Code, message string, details ...proto.Message) error {
	err := connect.NewError(code, message)
	for _, d := range details {
		err = err.WithDetail(must(connectproto.NewErrorDetail(d)))
	}
	return err
}

// Reply returns the error with which a hook supplies a successful response, such as one that only a damaged cluster gives.
func Reply(response proto.Message) error { return reply{response} }

type reply struct{ response proto.Message }

func (reply) Error() string { return "a hook has replied" }

// ServeHTTP passes a request through the hooks to the node.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(r.URL.Path, "/"), "/", "."))
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(name) // nil if the path is not a call
	method, isCall := found.(protoreflect.MethodDescriptor)
	if !isCall || method.ParentFile().Package() != "carillon.v1" || r.Header.Get("Content-Type") != contentType {
		s.node.ServeHTTP(w, r)
		return
	}
	err := s.intercept(w, r, method)
	if replied, ok := errors.AsType[reply](err); ok {
		w.Header().Set("Content-Type", contentType)
		_, _ = w.Write(must(proto.Marshal(replied.response))) // it fails only if the caller has gone
	} else if err != nil {
		_ = connecthttp.NewErrorWriter().Write(w, r, err) // likewise
	}
}

// intercept serves a call. It returns nil if it has written the node's response, and otherwise the error or reply to write.
func (s *Server) intercept(w http.ResponseWriter, r *http.Request, method protoreflect.MethodDescriptor) error {
	call := Call{Method: string(method.Name()), Host: r.Host}
	s.mu.Lock()
	s.calls[call.Method]++
	call.N = s.calls[call.Method]
	before, after := s.before, s.after
	s.mu.Unlock()

	body, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	if before != nil || after != nil {
		call.Request = decode(method.Input(), body)
	}
	if before != nil {
		if err := before(r.Context(), call); err != nil {
			return err
		}
	}
	out := httptest.NewRecorder()
	s.node.ServeHTTP(out, r)
	maps.Copy(w.Header(), out.Header())
	if after == nil || out.Code != http.StatusOK {
		w.WriteHeader(out.Code)
		_, err := out.Body.WriteTo(w)
		return err
	}
	w.Header().Del("Content-Length")
	call.Response = decode(method.Output(), out.Body.Bytes())
	if err := after(r.Context(), call); err != nil {
		return err
	}
	return Reply(call.Response)
}

// decode returns as much of a message as can be decoded. It is the node's job to refuse an invalid one.
func decode(message protoreflect.MessageDescriptor, body []byte) proto.Message {
	m := must(protoregistry.GlobalTypes.FindMessageByName(message.FullName())).New().Interface()
	_ = proto.Unmarshal(body, m)
	return m
}

// Do serves a client's request in the caller's goroutine.
func (s *Server) Do(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		defer req.Body.Close()
	}
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	in := httptest.NewRequestWithContext(req.Context(), req.Method, req.URL.String(), req.Body)
	in.Header, in.ContentLength, in.RemoteAddr = req.Header.Clone(), req.ContentLength, "127.0.0.1:1"
	out := httptest.NewRecorder()
	s.ServeHTTP(out, in)
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	res := out.Result()
	res.Request = req
	return res, nil
}

// Execution reads an execution from the node. The hooks and Calls do not see that call.
func (s *Server) Execution(id string) *carillonv1.Execution {
	s.t.Helper()
	body := bytes.NewReader(must(proto.Marshal(&carillonv1.GetExecutionRequest{Id: id})))
	in, out := httptest.NewRequest(http.MethodPost, carillonv1connect.ExecutionServiceGetExecutionProcedure, body), httptest.NewRecorder()
	in.Header.Set("Content-Type", contentType)
	s.node.ServeHTTP(out, in)
	res := new(carillonv1.GetExecutionResponse)
	if out.Code != http.StatusOK || proto.Unmarshal(out.Body.Bytes(), res) != nil {
		s.t.Errorf("get execution %s: %s", id, out.Body)
	}
	return res.GetExecution()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
