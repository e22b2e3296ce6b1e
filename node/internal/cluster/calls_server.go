package cluster

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"runtime/debug"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/node/route"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"
)

// callServer is the called side.
type callServer struct {
	Service clusterv1connect.NodeServiceHandler
	Logger  *slog.Logger
}

// Serve responds to the calls on conn until it ends, and waits for their handlers. When stopping ends, it asks the caller to use HTTP.
// It calls isRefused for each frame, and ends the connection if that returns true.
func (s callServer) Serve(stopping context.Context, conn net.Conn, isRefused func() bool) {
	var handlers sync.WaitGroup
	defer handlers.Wait()
	connected, disconnect := context.WithCancel(context.Background())
	defer disconnect()
	out := newOutbox()
	defer context.AfterFunc(stopping, func() { out.send(frame{kind: kindStopping}) })()

	var cancels sync.Map // of the running calls, by id
	err := transfer(connected, conn, out, func(f frame) {
		if isRefused() {
			disconnect()
			return
		}
		switch f.kind {
		case kindPropose, kindPoll:
			awaited, cancel := context.WithCancel(connected)
			cancels.Store(f.id, cancel)
			handlers.Go(func() {
				defer cancels.Delete(f.id)
				defer cancel()
				s.respond(awaited, f, out)
			})
		case kindCancel:
			if cancel, ok := cancels.Load(f.id); ok {
				cancel.(context.CancelFunc)()
			}
		}
	})
	s.Logger.Debug("a peer's connection for calls has ended", "error", err)
}

// respond serves one call. If the caller has left meanwhile, it releases the leases in the response.
func (s callServer) respond(awaited context.Context, request frame, out *outbox) {
	httpserver.GrowStack(0)
	ctx, cancel := context.WithTimeout(awaited, time.Duration(request.argument)*time.Millisecond)
	defer cancel()
	ctx, undelivered := route.TrackDelivery(ctx)
	body, err := s.handle(ctx, request)
	switch failed, _ := errors.AsType[*connect.Error](err); {
	case awaited.Err() != nil:
		undelivered()
		out.send(frame{kindResponse, request.id, uint32(connect.CodeCanceled), nil})
	case failed != nil:
		out.send(frame{kindResponse, request.id, uint32(failed.Code()), []byte(failed.Message())})
	case err != nil:
		out.send(frame{kindResponse, request.id, uint32(connect.CodeInternal), []byte(err.Error())})
	default:
		out.send(frame{kindResponse, request.id, 0, body})
	}
}

func (s callServer) handle(ctx context.Context, request frame) (body []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.Logger.Error("handler panicked", "panic", p, "stack", string(debug.Stack()))
			err = errors.New("internal error")
		}
	}()
	if request.kind == kindPropose {
		return invoke(ctx, s.Service.Propose, request.body)
	}
	return invoke(ctx, s.Service.Poll, request.body)
}

func invoke[Req, Res any](
	ctx context.Context, method func(context.Context, *Req) (*Res, error), body []byte,
) ([]byte, error) {
	req := new(Req)
	if err := (codec.Proto{}).Unmarshal(body, req); err != nil {
		return nil, rpcerror.Wrap(connect.CodeInvalidArgument, err)
	}
	res, err := method(ctx, req)
	if err != nil {
		return nil, err
	}
	return codec.Proto{}.Marshal(res)
}
