package etcdplane

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// A node without a member reopens its watch as soon as Close has ended it. If the new one stayed open, Close would never return.
func TestAWatchThatArrivesDuringCloseEnds(t *testing.T) {
	t.Parallel()
	n := newNode(t, "n1", "store-1")
	n.start("")
	// This is the server as it is while Close waits for the open streams.
	closing := &Server{etcd: n.server.etcd, gate: n.server.gate, api: n.server.api, closed: make(chan struct{})}
	close(closing.closed)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	body, _ := io.Pipe()
	watch := httptest.NewRequestWithContext(ctx, http.MethodPost, "/etcdserverpb.Watch/Watch", body)
	watch.ProtoMajor = 2
	watch.Header.Set("Content-Type", "application/grpc")
	closing.PeerHandler().ServeHTTP(httptest.NewRecorder(), watch)
	if ctx.Err() != nil {
		t.Error("the watch stayed open")
	}
}

// When all members stop together, the leader's chosen successor is still connected but never takes over.
func TestCloseGivesUpOnASuccessorThatDoesNotTakeOver(t *testing.T) {
	t.Parallel()
	nodes := []*node{newNode(t, "n1", "11111111"), newNode(t, "n2", "22222222"), newNode(t, "n3", "33333333")}
	formCluster(t, nodes...)
	leader := nodes[0].server
	leader.etcd.Server.PauseSending()
	began := time.Now()
	leader.Close()
	if timeout := leader.etcd.Server.Cfg.ReqTimeout(); time.Since(began) >= timeout {
		t.Errorf("Close waited until etcd's own timeout of %v", timeout)
	}
}
