package etcdplane

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// stopItself stops etcd without Close, as the removal of its member does.
func stopItself(s *Server) { s.etcd.Server.HardStop() }

func forEachStop(t *testing.T, test func(t *testing.T, n *node, stop func())) {
	t.Parallel()
	for name, stop := range map[string]func(*Server){"closed": (*Server).Close, "stopped itself": stopItself} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, "n1", "11111111")
			n.start("")
			n.put("/key", "value")
			test(t, n, func() { stop(n.server) })
		})
	}
}

// On a closed database, the first request for /version would panic with a lock held, and the second would block forever.
func TestAStoppedMemberRefusesPeers(t *testing.T) {
	forEachStop(t, func(t *testing.T, n *node, stop func()) {
		client, err := n.config("").peerClient()
		must(t, err)
		defer client.CloseIdleConnections()
		client.Timeout = time.Minute
		stop()
		for _, path := range []string{"/version", "/version", "/members", "/members/hashkv", "/leases", "/raft", "/raft/snapshot"} {
			response, err := client.Get(n.url() + path)
			if err != nil {
				t.Error(err)
				continue
			}
			must(t, response.Body.Close())
			equal(t, response.StatusCode, http.StatusServiceUnavailable)
		}
	})
}

func TestAStoppedMemberRefusesItsOwnProcess(t *testing.T) {
	forEachStop(t, func(t *testing.T, n *node, stop func()) {
		stop()
		client := n.server.Client()
		_, err := client.Status(t.Context(), "")
		wantError(t, err, rpctypes.ErrStopped)
		read := clientv3.OpGet("/key", clientv3.WithSerializable())
		_, err = client.Do(t.Context(), read)
		wantError(t, err, rpctypes.ErrStopped)
		_, err = client.Txn(t.Context()).Then(read).Commit()
		wantError(t, err, rpctypes.ErrStopped)
		wantError(t, n.server.space.reclaim(t.Context()), control.ErrUnavailable)
	})
}

func TestAMemberThatStopsItselfEndsAndRefusesCallsAtItsSocket(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	dir, err := os.MkdirTemp("", "etcd") // t.TempDir is too long for a socket
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	socket := filepath.Join(dir, "socket")
	server := startServer(t, ServerConfig{Dir: t.TempDir(), ClientSocket: socket})
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	watch, err := pb.NewWatchClient(conn).Watch(t.Context())
	must(t, err)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("/key")}}
	must(t, watch.Send(&pb.WatchRequest{RequestUnion: create}))
	_, err = watch.Recv()
	must(t, err)

	stopItself(server)
	_, err = pb.NewMaintenanceClient(conn).Status(t.Context(), &pb.StatusRequest{})
	wantError(t, err, rpctypes.ErrGRPCStopped)
	_, err = watch.Recv()
	wantError(t, err, rpctypes.ErrGRPCStopped)
}

// A metrics scrape or another node can request the status between a member's removal and its stop.
func TestARemovedMemberRefusesItsStatusInsteadOfEndingTheProcess(t *testing.T) {
	t.Parallel()
	n := newNode(t, "n1", "11111111")
	cfg := n.config("")
	cfg.OnFatal = func(err error) { panic(fmt.Sprint("the node would exit: ", err)) }
	server, err := StartServer(t.Context(), cfg)
	must(t, err)
	n.server = server
	n.serve(server.PeerHandler())
	remote, err := OpenRemote(RemoteConfig{Endpoints: []string{n.url()}, TLS: testTLS(), Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer remote.Close()

	// Applying the removal directly keeps the member running.
	cluster, err := serverField[*membership.RaftCluster](server.etcd.Server, "cluster")
	must(t, err)
	cluster.RemoveMember(server.etcd.Server.MemberID(), membership.ApplyBoth)

	_, err = server.Client().Status(t.Context(), "")
	wantError(t, err, rpctypes.ErrStopped)
	_, err = pb.NewMaintenanceClient(remote.client.ActiveConnection()).Status(t.Context(), &pb.StatusRequest{})
	wantError(t, err, rpctypes.ErrGRPCStopped)
	wantError(t, server.whyStopped(t.Context()), control.ErrRemoved)
}

// pausedBody is an empty request body that calls a function in the middle of the request.
type pausedBody func()

func (pause pausedBody) Read([]byte) (int, error) {
	pause()
	return 0, io.EOF
}

func TestTheDatabaseStaysOpenForARunningRequest(t *testing.T) {
	forEachStop(t, func(t *testing.T, n *node, stop func()) {
		etcd, stopped := n.server.etcd.Server, make(chan struct{})
		request := httptest.NewRequest(http.MethodGet, "/members/hashkv", pausedBody(func() {
			go func() {
				defer close(stopped)
				stop()
			}()
			<-etcd.StoppingNotify()
			select {
			case <-stopped:
				t.Error("etcd stopped during the request")
			case <-time.After(time.Second):
				etcd.StorageVersion() // panics if the database is closed
			}
		}))
		n.server.PeerHandler().ServeHTTP(httptest.NewRecorder(), request)
		<-stopped
	})
}

func TestAStalledSnapshotDoesNotBlockAStop(t *testing.T) {
	forEachStop(t, func(t *testing.T, n *node, stop func()) {
		client, err := n.config("").peerClient()
		must(t, err)
		defer client.CloseIdleConnections()
		client.Timeout = 0
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		body, sender := io.Pipe()
		context.AfterFunc(ctx, func() { _ = sender.Close() })
		reading, ended := make(chan struct{}), make(chan error, 1)
		traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got100Continue: func() { close(reading) }})
		request, err := http.NewRequestWithContext(traced, http.MethodPost, n.url()+"/raft/snapshot", body)
		must(t, err)
		request.Header.Set("Expect", "100-continue")
		request.Header.Set("X-Server-Version", version.Version)
		request.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)
		request.Header.Set("X-Etcd-Cluster-ID", n.server.etcd.Server.Cluster().ID().String())
		go func() {
			response, err := client.Do(request)
			if err == nil {
				_ = response.Body.Close()
				err = fmt.Errorf("status %s", response.Status)
			}
			ended <- err
		}()
		select {
		case <-reading:
		case err := <-ended:
			t.Fatal(err)
		}
		stop()
		must(t, ctx.Err())
		cancel()
		<-ended
	})
}
