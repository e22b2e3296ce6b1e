package control

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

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
