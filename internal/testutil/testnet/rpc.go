package testnet

import (
	"context"
	"math"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// This file makes Connect clients and handlers for tests that call a server, or stand in for one, without the SDK.

// RPCClient returns a client for the server at url, which accepts responses of any size.
func RPCClient(doer connecthttp.HTTPClient, url string, options ...connecthttp.Option) *connect.Client {
	options = append([]connecthttp.Option{connecthttp.WithReadMaxBytes(0)}, options...)
	return connect.NewClient(connecthttp.NewTransport(doer, url, options...))
}

// RPCService returns the path and the handler of a service. register is its generated function, and service must implement S.
func RPCService[S any](register func(*connect.Server, S), service any) (string, http.Handler) {
	server := connect.NewServer()
	register(server, service.(S))
	for spec := range server.Specs() {
		return path.Dir(spec.Procedure) + "/", mount(server)
	}
	panic("the service has no methods")
}

// RPCUnary returns the handler of one procedure.
func RPCUnary[Req, Res any](procedure string, handle func(context.Context, *Req) (*Res, error)) http.Handler {
	serve := func(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
		req := new(Req)
		if err := stream.Receive(req); err != nil {
			return err
		}
		res, err := handle(ctx, req)
		if err != nil {
			return err
		}
		return stream.Send(res)
	}
	server := connect.NewServer()
	server.Register(connect.Method{Spec: connect.Spec{Procedure: procedure}, Handler: serve})
	return mount(server)
}

// SkipVersionCheck returns a transport for the SDK that responds to its version check, and gives all other requests to next.
func SkipVersionCheck(next connecthttp.HTTPClient) connecthttp.HTTPClient { return unchecked{next} }

type unchecked struct{ next connecthttp.HTTPClient }

func (u unchecked) Do(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.URL.Path, carillonv1connect.ClusterServiceGetClockProcedure) {
		return u.next.Do(r)
	}
	w := httptest.NewRecorder()
	RPCUnary(r.URL.Path, func(context.Context, *carillonv1.GetClockRequest) (*carillonv1.GetClockResponse, error) {
		return &carillonv1.GetClockResponse{ApiRevision: math.MaxUint32}, nil
	}).ServeHTTP(w, r)
	return w.Result(), nil
}

func mount(server *connect.Server) http.Handler {
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(0))
	return mux
}
