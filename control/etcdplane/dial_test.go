package etcdplane

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

func TestEveryRaftStreamWaitsAtTheGateBeforeItDials(t *testing.T) {
	const streamsPerPeer = 2
	waiting, dialed, open := make(chan struct{}, streamsPerPeer), make(chan struct{}), make(chan struct{})
	noteDial := sync.OnceFunc(func() { close(dialed) })
	peer := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix) {
			noteDial()
		}
	}))
	defer peer.Close()
	logger := newZapLogger(slog.New(slog.DiscardHandler), zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return streamGate{core, func() {
			waiting <- struct{}{}
			<-open
		}}
	}))
	transport := &rafthttp.Transport{Logger: logger, ID: 1, LeaderStats: v2stats.NewLeaderStats(logger, "1")}
	must(t, transport.Start())
	defer transport.Stop()
	transport.AddPeer(2, []string{peer.URL})
	for range streamsPerPeer {
		select {
		case <-waiting:
		case <-dialed:
		}
	}
	select {
	case <-dialed:
		t.Error("a stream has dialed while the gate was closed; etcd no longer logs the message that streamGate expects first")
	default:
	}
	close(open)
	<-dialed
}

func TestMembersConnectOnlyThroughDial(t *testing.T) {
	var dialed sync.Map
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := DialFunc(nil).dial(ctx, addr)
		if err == nil {
			dialed.Store(conn.LocalAddr().String(), true)
		}
		return conn, err
	}
	leader, other := newNode(t, "n1", "aaaaaaaaaaaaaaaa"), newNode(t, "n2", "bbbbbbbbbbbbbbbb")
	var err error
	leader.server, err = OpenServer(t.Context(), leader.config(""))
	must(t, err)
	peers, requests := leader.server.PeerHandler(), make(chan string, 1000)
	leader.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix) || r.URL.Path == "/leases" {
			if _, ok := dialed.Load(r.RemoteAddr); !ok {
				t.Errorf("the request for %s bypassed Dial", r.URL.Path)
			}
			requests <- r.URL.Path
		}
		peers.ServeHTTP(w, r)
	}))
	must(t, leader.server.Ready(t.Context()))

	cfg := other.config(other.admitted(leader).InitialCluster)
	cfg.Dial = dial
	other.server, err = OpenServer(t.Context(), cfg)
	must(t, err)
	other.serve(other.server.PeerHandler())
	must(t, other.server.Ready(t.Context()))
	<-requests
	lease, err := leader.server.Client().Grant(t.Context(), 600)
	must(t, err)
	_, err = other.server.Client().KeepAliveOnce(t.Context(), lease.ID)
	must(t, err)

	// A member with a stored membership opens its streams before etcd has returned the server.
	other.halt()
	other.server, err = OpenServer(t.Context(), cfg)
	must(t, err)
	other.serve(other.server.PeerHandler())
	must(t, other.server.Ready(t.Context()))
}
