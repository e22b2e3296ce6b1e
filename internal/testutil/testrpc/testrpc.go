// Package testrpc makes Connect clients and handlers for tests that call a server, or stand in for one, without the SDK.
package testrpc

import (
	"context"
	"net/http"
	"path"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
)

// Client returns a client for the server at url, which accepts responses of any size.
func Client(doer connecthttp.HTTPClient, url string, options ...connecthttp.Option) *connect.Client {
	return connect.NewClient(connecthttp.NewTransport(doer, url, append([]connecthttp.Option{connecthttp.WithReadMaxBytes(0)}, options...)...))
}

// Service returns the path and the handler of a service. register is its generated function, and service must implement S.
func Service[S any](register func(*connect.Server, S), service any) (string, http.Handler) {
	server := connect.NewServer()
	register(server, service.(S))
	for spec := range server.Specs() {
		return path.Dir(spec.Procedure) + "/", mount(server)
	}
	panic("the service has no methods")
}

// Unary returns the handler of one procedure.
func Unary[Req, Res any](procedure string, handle func(context.Context, *Req) (*Res, error)) http.Handler {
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

func mount(server *connect.Server) http.Handler {
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(0))
	return mux
}
