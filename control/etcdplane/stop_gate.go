package etcdplane

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/proxy/grpcproxy/adapter"
	"google.golang.org/grpc"
)

// stopGate keeps etcd's database open while requests use it. etcd closes it without waiting for them, and a read of the closed
// database panics with a lock held: it either ends the process or, if net/http recovers, blocks all later reads forever.
//
// When etcd begins to stop, through Close or by itself, the gate refuses new requests, cancels the running ones and waits for
// them. Only then does etcd stop raft and its leases and close its files. A request that ends only with one of those steps must
// therefore stay outside the gate. A stopGate is safe for concurrent use.
type stopGate struct {
	stopping context.Context
	cancel   context.CancelFunc
	// mu orders additions to running before the cancellation.
	mu      sync.Mutex
	running sync.WaitGroup
}

func newStopGate() *stopGate {
	stopping, cancel := context.WithCancel(context.Background())
	return &stopGate{stopping: stopping, cancel: cancel}
}

// attach makes closing the gate a step of the server's stop.
func (g *stopGate) attach(server *etcdserver.EtcdServer) {
	server.GoAttach(func() {
		<-server.StoppingNotify()
		g.closeAndWait()
	})
	select {
	case <-server.StoppingNotify(): // GoAttach may have skipped the function
		g.closeAndWait()
	default:
	}
}

func (g *stopGate) closeAndWait() {
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()
	g.running.Wait()
}

func (g *stopGate) closed() bool { return g.stopping.Err() != nil }

func (g *stopGate) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed() {
		return false
	}
	g.running.Add(1)
	return true
}

// do runs request, which must return soon after its context ends. If the request is refused or fails during the stop, the error
// is ErrGRPCStopped, which etcd's clients treat as an unavailable member.
func (g *stopGate) do(ctx context.Context, request func(context.Context) error) error {
	if !g.enter() {
		return rpctypes.ErrGRPCStopped
	}
	defer g.running.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.stopping, cancel)()
	err := failIfRemoved(ctx, request)
	if err != nil && g.closed() {
		return rpctypes.ErrGRPCStopped
	}
	return err
}

// removedMemberPanic is the message with which etcd panics when a request asks whether a removed member is a learner, as Status does.
// A member keeps serving for up to a second after it has applied its own removal. This panic changes nothing and leaves no lock held.
const removedMemberPanic = "failed to find local ID in cluster members"

// failIfRemoved runs request, and turns removedMemberPanic into ErrGRPCStopped. Checking the membership first would race with the removal.
func failIfRemoved(ctx context.Context, request func(context.Context) error) (err error) {
	defer func() {
		if cause := recover(); cause == removedMemberPanic {
			err = rpctypes.ErrGRPCStopped
		} else if cause != nil {
			panic(cause)
		}
	}()
	return request(ctx)
}

// gated is stopGate.do for a unary call.
func gated[In, Out any](ctx context.Context, g *stopGate, call func(context.Context, In) (Out, error), in In) (out Out, err error) {
	err = g.do(ctx, func(ctx context.Context) (err error) {
		out, err = call(ctx, in)
		return err
	})
	return out, err
}

// interceptors pass all calls of a gRPC server through the gate. Wrapping its ServeHTTP would not be enough, because that returns
// without waiting for the handler of a cancelled call. They run before etcd's chained interceptors, which can also raise
// removedMemberPanic.
func (g *stopGate) interceptors() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.UnaryInterceptor(func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			return gated(ctx, g, next, in)
		}),
		grpc.StreamInterceptor(func(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			return g.do(stream.Context(), func(ctx context.Context) error { return next(service, gatedStream{stream, ctx}) })
		}),
	}
}

type gatedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s gatedStream) Context() context.Context { return s.ctx }

// gatedClient returns an in-process client. Range, Txn and Status pass through the gate, because they read the database on the
// caller's goroutine. The other calls that this package makes go through raft or use only memory.
func gatedClient(server *etcdserver.EtcdServer, g *stopGate) *clientv3.Client {
	client := v3client.New(server)
	kv := adapter.KvServerToKvClient(gatedKV{v3rpc.NewQuotaKVServer(server), g})
	client.KV = clientv3.NewKVFromKVClient(kv, client)
	maintenance := adapter.MaintenanceServerToMaintenanceClient(gatedMaintenance{v3rpc.NewMaintenanceServer(server, nil), g})
	client.Maintenance = clientv3.NewMaintenanceFromMaintenanceClient(maintenance, client)
	return client
}

type gatedKV struct {
	pb.KVServer
	gate *stopGate
}

func (s gatedKV) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return gated(ctx, s.gate, s.KVServer.Range, r)
}

func (s gatedKV) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return gated(ctx, s.gate, s.KVServer.Txn, r)
}

type gatedMaintenance struct {
	pb.MaintenanceServer
	gate *stopGate
}

func (s gatedMaintenance) Status(ctx context.Context, r *pb.StatusRequest) (*pb.StatusResponse, error) {
	return gated(ctx, s.gate, s.MaintenanceServer.Status, r)
}
