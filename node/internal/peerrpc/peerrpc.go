// Package peerrpc makes the Connect clients and handlers with which nodes call each other. It has no state.
package peerrpc

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
)

// Client returns a client for the node at addr (host:port).
func Client(doer connecthttp.HTTPClient, addr string, options ...connecthttp.Option) *connect.Client {
	return connect.NewClient(connecthttp.NewTransport(doer, "https://"+addr, options...))
}

// NewServer returns a server that sends the text of every error to its caller. The caller is a member of the cluster, which logs the
// text or shows it to an operator.
func NewServer(interceptors ...connect.ServerInterceptor) *connect.Server {
	return connect.NewServer(append(interceptors, exposeErrors)...)
}

// Handler returns the path and the handler of the one service that is registered with server.
func Handler(server *connect.Server, options ...connecthttp.Option) (string, http.Handler) {
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, options...)
	for spec := range server.Specs() {
		return path.Dir(spec.Procedure) + "/", mux
	}
	panic("peerrpc: no service is registered")
}

func exposeErrors(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		err := next(ctx, spec, stream)
		switch coded, isCoded := errors.AsType[*connect.Error](err); {
		case err == nil:
			return nil
		case isCoded:
			return rpcerror.PassOn(coded)
		case errors.Is(err, context.Canceled):
			return rpcerror.Wrap(connect.CodeCanceled, err)
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
			return rpcerror.Wrap(connect.CodeDeadlineExceeded, err)
		}
		return rpcerror.Wrap(connect.CodeUnknown, err)
	}
}
